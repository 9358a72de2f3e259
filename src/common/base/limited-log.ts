/** Writes a line, as a method of `Log` does. */
type WriteLine = (fields: object, message: string) => void;

/**
 * Limits the rate of one kind of log line, so that clients cannot fill the disk. The next line that is written counts
 * the omitted ones in its field `omitted`.
 */
export class LimitedLog {
  private readonly writeLine: WriteLine;
  private readonly linesPerSecondMax: number;
  private readonly nowMs: () => number;
  private second = -1;
  private lines = 0;
  private omitted = 0;

  constructor(writeLine: WriteLine, linesPerSecondMax: number, nowMs: () => number) {
    this.writeLine = writeLine;
    this.linesPerSecondMax = linesPerSecondMax;
    this.nowMs = nowMs;
  }

  /** Writes a line unless the limit is reached. `fieldsOf` is called only for a line that is written. */
  write(fieldsOf: () => object, message: string): void {
    const second = Math.floor(this.nowMs() / 1_000);
    if (second !== this.second) {
      this.second = second;
      this.lines = 0;
    }
    if (++this.lines > this.linesPerSecondMax) {
      this.omitted++;
      return;
    }
    const { omitted } = this;
    this.omitted = 0;
    this.writeLine(omitted === 0 ? fieldsOf() : { ...fieldsOf(), omitted }, message);
  }
}
