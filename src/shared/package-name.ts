/** Turns `@shop/jobs` into `shop-jobs`, as `npm pack` does for the name of its file. */
export const flattenPackageName = (name: string): string => name.replace('@', '').replace('/', '-');
