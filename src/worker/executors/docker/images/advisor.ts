/** Tells a worker which of its images it may remove. */
export interface ImageAdvisor {
  /**
   * Asks the leader about these names of images. Nothing needs the `unneeded` names. Only older
   * versions of services need the `older` names, which are sorted oldest first. Both lists are
   * empty if the leader does not answer.
   */
  judge(
    names: string[],
  ): Promise<{ readonly unneeded: readonly string[]; readonly older: readonly string[] }>;
  /** Measures whether the disk of the container engine is nearly full. */
  isDiskLow(): boolean;
}
