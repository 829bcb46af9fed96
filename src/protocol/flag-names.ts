/** Flags that know how the user has written them, so that errors can use the same names. */
export type NamedFlags = {
  /** By flag, such as `--lease`: `QUORATE_LEASE`, or `quorate.yaml:7: lease`. */
  readonly flagNames?: Readonly<Record<string, string>>;
};

export const nameOf = ({ flagNames }: NamedFlags, flag: string): string =>
  flagNames?.[flag] ?? flag;
