export interface EnvVar {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } };
}

/**
 * Resolves a container's variables as a kubelet does: `$(NAME)` refers to an earlier one. `fields`
 * are the pod's, such as `metadata.name`.
 */
export function resolveEnv(
  variables: readonly EnvVar[],
  fields: Readonly<Record<string, string>>,
): Record<string, string> {
  const env: Record<string, string> = {};
  for (const { name, value = '', valueFrom } of variables)
    env[name] =
      fields[valueFrom?.fieldRef.fieldPath ?? ''] ??
      value.replace(/\$\((\w+)\)/g, (reference, other: string) => env[other] ?? reference);
  return env;
}
