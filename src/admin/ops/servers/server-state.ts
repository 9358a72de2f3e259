import type { Failure, Outcomes } from '../../../common/base/outside-server.js';

/** A failure that no request has met is mild for this many rounds, because the server may start after the node. */
const MILD_ROUNDS = 4;

/**
 * Decides in rounds whether one server fails. Its requests decide if it has had any, and otherwise a probe.
 *
 * | state | meaning | is probed | a passed probe leads to |
 * | --- | --- | --- | --- |
 * | new | nothing is known | yes | well |
 * | well | it answers | only by the setting | well |
 * | failing | requests fail, and a probe may or may not show that | yes | hidden |
 * | down | it fails in a way that a probe shows | yes | well |
 * | hidden | requests fail although a probe passes, as behind a proxy; only an answer ends this | no | |
 */
export class ServerState {
  private state: 'new' | 'well' | 'failing' | 'down' | 'hidden' = 'new';
  private ofRequests: Failure | undefined;
  private ofProbes: Failure | undefined;
  /** The rounds since the server last answered, or since the first failed probe. */
  private rounds = 0;
  /** False once a request has outdated the probe that is under way. */
  private awaitsProbe = false;

  get failure(): Failure | undefined {
    const { ofRequests, ofProbes, rounds } = this;
    if (ofRequests !== undefined || ofProbes === undefined) return ofRequests;
    return rounds < MILD_ROUNDS ? { ...ofProbes, isMild: true } : ofProbes;
  }

  /**
   * Takes the outcomes of a round in all threads, and returns whether the server must be probed now. A server that is well
   * is probed after `quietRoundsMax` rounds without a request, or never if that is 0.
   */
  onRound(all: readonly Outcomes[], quietRoundsMax = 0): boolean {
    const sum = (key: 'answered' | 'failed') => all.reduce((total, one) => total + one[key], 0);
    const [answered, failed] = [sum('answered'), sum('failed')];
    this.rounds++;
    if (answered > 0) this.recover();
    if (failed > 0 && failed >= answered) this.fail(all.flatMap(({ failure }) => failure ?? []));
    const isQuiet = quietRoundsMax > 0 && this.rounds >= quietRoundsMax;
    this.awaitsProbe = this.state === 'well' ? isQuiet : this.state !== 'hidden';
    return this.awaitsProbe;
  }

  onProbe(failure: Failure | undefined): void {
    if (!this.awaitsProbe) return;
    this.awaitsProbe = false;
    if (failure !== undefined) {
      if (this.ofProbes === undefined) this.rounds = 0;
      this.ofProbes = failure;
      this.state = 'down';
    } else if (this.state === 'failing') this.state = 'hidden';
    else this.recover();
  }

  private fail(failures: readonly Failure[]): void {
    const failure = failures.find(({ isMild }) => !isMild) ?? failures[0]!;
    // A mild failure is no answer, so it does not end a severe one.
    if (failure.isMild && this.ofRequests !== undefined && !this.ofRequests.isMild) return;
    this.ofRequests = failure;
    this.state = failure.isUnreachable ? 'down' : 'failing';
  }

  private recover(): void {
    this.state = 'well';
    this.ofRequests = this.ofProbes = undefined;
    this.rounds = 0;
  }
}
