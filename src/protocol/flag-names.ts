/** Flags that know how the user has written them, so that errors can use the same names. */
export type NamedFlags = {
  /** Maps a flag, such as `--lease`, to its source: `QUORATE_LEASE`, `quorate.yaml:7: lease`. */
  readonly flagNames?: Readonly<Record<string, string>>;
};

export const nameOf = ({ flagNames }: NamedFlags, flag: string): string =>
  flagNames?.[flag] ?? flag;
