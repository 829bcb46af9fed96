/** A bar that is filled to a share. The number belongs beside it. */
export const Meter = ({ percent }: { readonly percent: number }) => (
  <span class="meter" aria-hidden="true" style={{ '--filled': `${Math.min(100, percent)}%` }} />
);
