/**
 * Makes `instanceof` accept the objects of this class from any copy of the package. An application
 * has two copies if it bundles the client and leaves `quorate-cluster/agent` external. `name` is set too,
 * because a minifier changes it. Subclasses are checked as usual.
 */
export function shareAcrossCopies(shared: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`quorate.${name}`);
  Object.defineProperty(shared.prototype, brand, { value: true });
  Object.defineProperties(shared, {
    name: { value: name },
    [Symbol.hasInstance]: {
      value(this: unknown, value: { readonly [brand]?: unknown } | null | undefined): boolean {
        if (this !== shared) return Function.prototype[Symbol.hasInstance].call(this, value);
        try {
          return value?.[brand] === true;
        } catch {
          // A handler can throw anything, such as a revoked proxy.
          return false;
        }
      },
    },
  });
}
