/** Members repeat their status each second, and their nodes learn of a new runner at different times. */
export const LISTEN_MS = 3_000;

/**
 * Makes an ordered queue wait while its members hold jobs from an earlier runner, whose keys it does not know. The runner
 * learns of such jobs from the members' statuses, so it listens for a while before it repeats a job.
 */
export class Takeover<Member> {
  /** The members that hold such jobs, with their number and the time by which the next must be answered. */
  private readonly holding = new Map<Member, { readonly jobs: number; readonly dueMs: number }>();
  private listensUntilMs: number | undefined;
  private isListening = false;

  get isWaiting(): boolean {
    return this.isListening || this.holding.size > 0;
  }

  get jobs(): number {
    return this.holding.values().reduce((sum, { jobs }) => sum + jobs, 0);
  }

  onRedelivery(nowMs: number): void {
    this.isListening ||= this.listensUntilMs === undefined;
    this.listensUntilMs ??= nowMs + LISTEN_MS;
  }

  /** Records how many jobs a member holds that this runner has not sent. */
  onStatus(member: Member, jobs: number, dueMs: number): void {
    if (jobs <= 0) this.holding.delete(member);
    else if (jobs !== this.holding.get(member)?.jobs) this.holding.set(member, { jobs, dueMs });
  }

  /** Returns the members that have missed their time-out. */
  tick(nowMs: number): Member[] {
    this.isListening &&= nowMs < this.listensUntilMs!;
    return [...this.holding].flatMap(([member, { dueMs }]) => (dueMs <= nowMs ? [member] : []));
  }

  /** Another runner may have had the session, so the next redelivery starts the wait again. */
  onSessionLost(): void {
    this.listensUntilMs = undefined;
    this.isListening = false;
  }
}
