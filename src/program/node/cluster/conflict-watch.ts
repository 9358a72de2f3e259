import type { Finding } from '../../../admin/control/finding.js';
import { yieldedFinding } from '../../../admin/ops/members/conflicts-doctor.js';
import type { Yielded } from '../../../cluster/underlay/admission/conflicts.js';
import type { Underlay } from '../../../cluster/underlay/underlay.js';
import type { Log } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import type { StoredData } from './stored-data.js';

const CHECK_MS = 250;

export interface ConflictWatchOptions {
  readonly underlay: Underlay;
  readonly data: StoredData;
  readonly dataDir: string;
  readonly log: Log;
  /** Disconnects and refuses all clients, or accepts them again. */
  readonly setRefusing: (isRefusing: boolean) => void;
  /** Called once when this node is out of the cluster for good. */
  readonly withdrawn: () => void;
}

/** Takes this node out of service while it has yielded to a node with other data or the same store. */
export class ConflictWatch implements Closable {
  private readonly options: ConflictWatchOptions;
  private timer: NodeJS.Timeout | undefined;
  private handled: Yielded | undefined;

  constructor(options: ConflictWatchOptions) {
    this.options = options;
  }

  start(): void {
    this.timer = setInterval(() => this.check(), CHECK_MS);
  }

  /** Says why this node serves no clients and what helps, or is undefined while it serves. */
  get finding(): Finding | undefined {
    const { underlay, data, dataDir } = this.options;
    const { yielded } = underlay.conflicts;
    if (yielded === undefined) return undefined;
    return yieldedFinding(yielded, { dataDir, holdsData: data.holdsData, isReplicated: data.isReplicated });
  }

  private check(): void {
    const { underlay, log, setRefusing, withdrawn } = this.options;
    const { yielded } = underlay.conflicts;
    // The order is repeated, because a client may have been in the middle of its login.
    if (yielded !== undefined || this.handled !== undefined) setRefusing(yielded !== undefined);
    if (yielded === this.handled) return;
    this.handled = yielded;
    const { finding } = this;
    if (finding === undefined) log.info({}, 'a node with the same data has appeared: this node serves again');
    else log.error({ remedy: finding.remedy }, finding.what);
    if (yielded?.isFinal === true) withdrawn();
  }

  close(): void {
    clearInterval(this.timer);
  }
}
