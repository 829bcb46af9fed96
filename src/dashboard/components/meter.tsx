/** A bar that is filled to a percentage. Screen readers skip it, so show the number beside it. */
export const Meter = ({ percent }: { readonly percent: number }) => (
  <span class="meter" aria-hidden="true" style={{ '--filled': `${Math.min(100, percent)}%` }} />
);
