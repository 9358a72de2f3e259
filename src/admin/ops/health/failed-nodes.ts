import type { Clock } from '../../../common/base/env.js';
import { clean, type Finding, NAMES_MAX, note } from '../../control/finding.js';
import type { NodeName } from '../../control/nodes.js';

/** The error with which a node has stopped. */
export interface NodeFailure extends NodeName {
  readonly message: string;
  readonly remedy: string;
}

/** A node that was replaced under another name is forgotten after this time. */
const KEPT_MS = 86_400_000;
const TEXT_LENGTH_MAX = 500;

/** Remembers why other nodes have stopped, until each has returned. Other findings say what their absence means. */
export class FailedNodes {
  private readonly clock: Clock;
  private failures: readonly { readonly node: NodeName; readonly atMs: number; readonly finding: Finding }[] =
    [];

  constructor(clock: Clock) {
    this.clock = clock;
  }

  add({ id, name, message, remedy }: NodeFailure): void {
    const shown = (text: string) => clean(text).slice(0, TEXT_LENGTH_MAX);
    const what = `${shown(name)} has stopped because its storage failed: ${shown(message)}.`;
    const finding = { ...note(what, shown(remedy)), node: name, sinceMs: this.clock.wallMs() };
    const others = this.failures.filter(({ node }) => node.name !== name);
    this.failures = [{ node: { id, name }, atMs: this.clock.monotonicMs(), finding }, ...others].slice(
      0,
      NAMES_MAX,
    );
  }

  /** A node has returned if a member has its name and another id, because each process has a new id. */
  findings(members: readonly NodeName[]): Finding[] {
    const hasReturned = ({ id, name }: NodeName) => members.some(one => one.name === name && one.id !== id);
    const nowMs = this.clock.monotonicMs();
    this.failures = this.failures.filter(({ node, atMs }) => !hasReturned(node) && nowMs - atMs < KEPT_MS);
    return this.failures.map(({ finding }) => finding);
  }
}
