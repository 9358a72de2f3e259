import { WaitGroup } from '../../../common/base/wait-group.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { onlyKey } from '../../kv/kv.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import { type Client, InboxKeys, nameOf } from '../format/keys.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Sessions } from '../state/sessions.js';
import type { ThreadCalls } from './thread-calls.js';

export interface StepContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly threads: ThreadCalls;
  readonly engine: KvReader;
  readonly sessions: () => Sessions;
  /** Returns true if this store may publish for the range of a client. */
  readonly publishesFor: (client: Client) => boolean;
  readonly nowMs: () => number;
}

/** Ends one part of a step. */
export type PartDone = (isProgress: boolean) => void;

/** Starts a step, and calls `begin` for each of its parts. The step ends with its last part, or at once if it has none. */
type Step<Owner> = (owner: Owner, begin: () => PartDone) => void;

const KEYS = new InboxKeys();

/**
 * Schedules the steps in which a range's leader hands stored messages to an mqtt thread and then deletes them. An owner
 * is the client under whose key the messages are stored. It has one step at a time, which keeps its messages in order.
 *
 * After a step that has made progress, the owner waits for its next step behind the others. After any other step it
 * leaves the loop until it is added again.
 */
export class StepLoop<Owner extends Client> {
  private readonly context: StepContext;
  /** The most steps in progress. The other calls to mqtt threads stay free for wills. */
  private readonly stepsMax: number;
  private readonly step: Step<Owner>;
  /** The owners that wait for a step, and those that have one, by {@link nameOf}. */
  private readonly waiting = new Map<string, Owner>();
  private readonly running = new Set<string>();

  constructor(context: StepContext, stepsMax: number, step: Step<Owner>) {
    this.context = context;
    this.stepsMax = stepsMax;
    this.step = step;
  }

  /** Lets a later turn take a step for an owner, unless the owner is already in the loop. */
  add(owner: Owner): void {
    const name = nameOf(owner.tenant, owner.clientId);
    if (!this.running.has(name) && !this.waiting.has(name)) this.waiting.set(name, owner);
  }

  /** True if `turned` has work. */
  get behind(): boolean {
    return this.waiting.size > 0 && this.running.size < this.stepsMax && this.context.threads.hasCapacity;
  }

  turned(): void {
    for (let left = this.waiting.size; left > 0 && this.behind; left--) {
      const [name, owner] = this.waiting.entries().next().value!;
      this.waiting.delete(name);
      if (this.context.publishesFor(owner)) this.run(name, owner);
    }
  }

  private run(name: string, owner: Owner): void {
    let hasProgressed = false;
    const parts = new WaitGroup(() => {
      this.running.delete(name);
      if (hasProgressed) this.add(owner);
    });
    this.running.add(name);
    this.step(owner, () => {
      const done = parts.add();
      return isProgress => {
        hasProgressed ||= isProgress;
        done();
      };
    });
    parts.close();
  }

  /** Proposes a command to an owner's range, and ends a part with progress once the command is applied. */
  propose({ tenant, clientId }: Owner, command: Uint8Array, done: PartDone): void {
    this.context.proposer.scatter(
      new RangeRequest(NO_CALLER, 0, command),
      onlyKey(KEYS.client(tenant, clientId)),
      part => part.raw(command),
      () => done(true),
    );
  }
}
