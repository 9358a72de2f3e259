import type { ClusterEnv } from '../../common/base/env.js';
import { LimitedLog } from '../../common/base/limited-log.js';
import type { BridgeDrop, BridgeState, BridgeStatus } from '../../common/contract/bridges.js';
import type { Direction } from './connector.js';

export const PROBLEM_LENGTH_MAX = 300;

/** Keeps the state of a bridge of any kind, and logs its changes and its dropped messages. */
export class Reporter {
  state: BridgeState = 'starting';
  connects = 0;
  private readonly name: string;
  private readonly env: ClusterEnv;
  private readonly shownUrl: () => string;
  private readonly onChanged: () => void;
  private readonly dropLogs = new Map<BridgeDrop, LimitedLog>();
  private readonly startedAtMs: number;
  private sinceMs: number;
  private problem: string | undefined;
  private remedy: string | undefined;

  constructor(name: string, env: ClusterEnv, shownUrl: () => string, onChanged: () => void) {
    this.name = name;
    this.env = env;
    this.shownUrl = shownUrl;
    this.onChanged = onChanged;
    this.sinceMs = this.startedAtMs = env.clock.clusterMs();
  }

  get status(): Omit<BridgeStatus, 'tenant' | Direction> {
    const { name, state, sinceMs, startedAtMs, problem, remedy, connects } = this;
    return { name, url: this.shownUrl(), state, sinceMs, startedAtMs, problem, remedy, connects };
  }

  setState(state: BridgeState, reason: string | undefined, remedy?: string): void {
    const { name, env } = this;
    const problem = reason?.slice(0, PROBLEM_LENGTH_MAX);
    if (state === this.state && problem === this.problem) return;
    if (state !== this.state) this.sinceMs = env.clock.clusterMs();
    this.state = state;
    this.problem = problem;
    this.remedy = remedy;
    const fields = { bridge: name, url: this.shownUrl(), problem, remedy };
    if (state !== 'connecting')
      env.log[problem === undefined ? 'info' : 'warn'](fields, `a bridge is ${state}`);
    this.onChanged();
  }

  /** Each reason has a limit of its own, so that a frequent one hides no other. */
  logDrop(direction: Direction, reason: BridgeDrop, topic: Buffer, detail?: string): void {
    if (reason === 'offline' || reason === 'superseded') return;
    const { log, clock } = this.env;
    const warn = (fields: object, message: string) => log.warn(fields, message);
    const limited = this.dropLogs.getOrInsertComputed(
      reason,
      () => new LimitedLog(warn, 1, () => clock.monotonicMs()),
    );
    limited.write(
      () => ({
        bridge: this.name,
        direction,
        topic: topic.toString('utf8', 0, PROBLEM_LENGTH_MAX),
        reason: detail?.slice(0, PROBLEM_LENGTH_MAX) ?? reason,
      }),
      reason === 'dead_letter' ? 'a bridge publishes a dead letter' : 'a bridge drops a message',
    );
  }
}
