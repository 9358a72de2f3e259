import type { Outcomes } from '../../base/outside-server.js';

/** A server that seems well is probed after this many rounds without a request. */
const QUIET_ROUNDS = 4;
/**
 * A probe may pass although requests fail, so it ends their failure only after this many rounds without one.
 */
const DOUBTED_ROUNDS = 9;

/**
 * Decides in rounds whether one server fails. Its requests decide if it has had any, and otherwise a probe.
 */
export class ServerState {
  /** The reason why the server fails, if it does. */
  problem: string | undefined;
  private quietRounds = 0;
  private hasProbeFailed = false;

  /** Takes the outcomes of a round in all threads, and returns whether the server must be probed now. */
  onRound(all: readonly Outcomes[]): boolean {
    const sum = (key: 'answered' | 'failed') => all.reduce((total, one) => total + one[key], 0);
    const [answered, failed] = [sum('answered'), sum('failed')];
    if (answered + failed === 0) return ++this.quietRounds % QUIET_ROUNDS === 0 || this.problem !== undefined;
    this.quietRounds = 0;
    this.hasProbeFailed = false;
    this.problem = failed >= answered ? all.find(one => one.failed > 0)!.reason : undefined;
    return this.problem !== undefined;
  }

  onProbe(problem: string | undefined): void {
    if (problem !== undefined || this.hasProbeFailed || this.quietRounds >= DOUBTED_ROUNDS)
      this.problem = problem;
    this.hasProbeFailed = problem !== undefined;
  }
}
