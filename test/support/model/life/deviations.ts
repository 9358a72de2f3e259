/** The ways in which a history can deviate from the rules of oracle.ts, and the form of an allowance that excuses one. */
import type { Arrival, History, Message, Observation, Receiver, Round } from './history.js';
import type { Scene } from './scene.js';

export interface Delivery {
  readonly receiver: Receiver;
  readonly message: Message;
}

export interface Repeat extends Delivery {
  readonly arrival: Arrival;
  /** The last copy before `arrival`. */
  readonly previous: Arrival;
  /** All that the receiver had got on the topic. */
  readonly before: readonly Arrival[];
}

interface Replacement {
  readonly message: Message;
  /** The message that stands in its place, if any. */
  readonly kept: Message | undefined;
}

export interface Deviations {
  /** A message is missing anywhere. An allowance of this kind excuses all of `loss` to `staleStatus`. */
  readonly noEffect: { readonly message: Message };
  /** A receiver lacks a message. */
  readonly loss: Delivery;
  /** A topic of publishers or panels retains an earlier message, or none. */
  readonly retained: Replacement;
  /** A device's topic retains a false status, or a receiver has got that last. */
  readonly status: Replacement;
  /** A receiver lacks a device's true status. */
  readonly missedStatus: Delivery;
  /** A receiver has got a false status behind the true one. */
  readonly staleStatus: Delivery & { readonly last: Arrival };
  /** The will of an open connection has arrived, or of one that has sent DISCONNECT. */
  readonly falseWill: { readonly message: Message };
  readonly twice: Repeat;
  /** A message has first arrived at the time `at`, behind a `newer` one of its topic. */
  readonly order: Delivery & { readonly at: number; readonly newer: Message };
  /** Full queues have counted more drops than they have caused. */
  readonly count: object;
}

export interface Circumstances {
  readonly history: History;
  /** The round that is judged. */
  readonly round: Round;
  readonly drops: Observation['drops'];
  /** Returns true for the first `max` calls of this allowance with the same `key`. It must be a predicate's last condition. */
  take(key: string | number, max: number): boolean;
}

export type Case<Kind extends keyof Deviations> = Deviations[Kind] & Circumstances;

export interface Allowance {
  readonly name: string;
  /** The sections of the manual that state the exception, each with its words. Links are quoted without their targets. */
  readonly manual: readonly (readonly [section: `${string}.md#${string}`, sentence: string])[];
  /** A predicate for each kind of deviation that the allowance can excuse. */
  readonly excuses: { readonly [Kind in keyof Deviations]?: (deviation: Case<Kind>) => boolean | undefined };
  /**
   * Returns a history that passes only because of this allowance. Each call of `but` names a small change that the oracle
   * must reject, and returns true in the run that makes that change.
   */
  readonly counterTest: (but: (change: string) => boolean) => Scene;
}

/** The number of deviations that each allowance has excused, by its name. */
export type Uses = Record<string, number>;

export function addUses(sum: Uses, uses: Uses): void {
  for (const [name, count] of Object.entries(uses)) sum[name] = (sum[name] ?? 0) + count;
}

/** Applies allowances to the deviations of one round, and counts their uses. */
export class Excuses {
  readonly uses: Uses = {};
  private readonly allowances: readonly Allowance[];
  private readonly circumstances: Omit<Circumstances, 'take'>;
  private readonly taken = new Map<string, number>();

  constructor(allowances: readonly Allowance[], history: History, { drops }: Observation) {
    this.allowances = allowances;
    this.circumstances = { history, round: history.rounds.at(-1)!, drops };
  }

  /** Returns whether an allowance covers a deviation. The first one that does counts as used. */
  cover<Kind extends keyof Deviations>(kind: Kind, deviation: Deviations[Kind]): boolean {
    const found = this.allowances.find(({ name, excuses }) =>
      excuses[kind]?.({
        ...deviation,
        ...this.circumstances,
        take: (key, max) => this.take(`${name} ${key}`, max),
      }),
    );
    if (found !== undefined) addUses(this.uses, { [found.name]: 1 });
    return found !== undefined;
  }

  private take(key: string, max: number): boolean {
    const count = (this.taken.get(key) ?? 0) + 1;
    this.taken.set(key, count);
    return count <= max;
  }
}
