/** The most gaps that are remembered. */
const GAPS_MAX = 256; // @tiny 1 4

/** The sequence numbers of a stored queue that a connection has passed without their messages, which had expired or were displaced. */
export class SkippedSeqs {
  private readonly gaps: { first: number; last: number }[] = [];
  /** The gaps up to this number are forgotten. */
  private forgottenSeq = 0;

  add(first: number, last: number): void {
    const { gaps } = this;
    const newest = gaps.at(-1);
    if (newest?.last === first - 1) newest.last = last;
    else if (gaps.push({ first, last }) > GAPS_MAX)
      this.forgottenSeq = Math.max(this.forgottenSeq, gaps.shift()!.last);
  }

  /** Returns undefined if that is no longer known. */
  lacks(seq: number): boolean | undefined {
    if (this.gaps.some(({ first, last }) => first <= seq && seq <= last)) return false;
    return seq <= this.forgottenSeq ? undefined : true;
  }
}
