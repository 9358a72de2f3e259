import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import {
  isSameSet,
  type RangeSetId,
  readRangeSetId,
  writeRangeSetId,
} from '../../../common/contract/range-sets.js';
import { readFilters } from '../../../common/contract/subscription.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';
import type { KvReader } from '../../kv/engine/engine.js';
import type { Boundary } from '../../kv/kv.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { ORDERED_GROUPS_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { READ } from '../format/read-kinds.js';
import { listMembers } from '../state/ordered-groups.js';
import type { Sessions } from '../state/sessions.js';
import { FilterBarriers } from './filter-barriers.js';
import { type LedRange, RangeAnnouncer } from './range-announcer.js';

export interface RangeFiltersOptions {
  /** This node's primary match thread, or undefined if it has none. */
  readonly matchPeer: number | undefined;
  /** Sends a frame to another thread of this node. */
  readonly send: FrameSender;
  readonly congested: (peer: number) => boolean;
  readonly engine: KvReader;
  readonly nowMs: () => number;
}

/**
 * Connects range sets (routes/range-sets.ts) to the ranges of a store. As a leader, the store announces its ranges and
 * serves their barriers. Gateways ask for those (filter-barriers.ts).
 */
export class RangeFilters {
  readonly barriers: FilterBarriers;
  private readonly options: RangeFiltersOptions;
  private readonly directory: RangeDirectory;
  private readonly reads: RangeReads;
  private readonly announcer: RangeAnnouncer;
  private readonly writer = new ByteWriter(256);
  private seenChanges = -1;

  /** `sessions` returns the up-to-date sessions of the local replicas, and `memory` is the same object. */
  constructor(
    options: RangeFiltersOptions,
    directory: RangeDirectory,
    reads: RangeReads,
    memory: Sessions,
    sessions: () => Sessions,
  ) {
    const { matchPeer = 0, send, congested } = options;
    this.options = options;
    this.directory = directory;
    this.reads = reads;
    this.barriers = new FilterBarriers(directory, reads);
    this.announcer = new RangeAnnouncer({
      send: ({ bytes, length }) => void send(matchPeer, bytes, 0, length),
      congested: () => congested(matchPeer),
      tenants: () => sessions().tenantStates,
      listMembers: (tenant, key, isWanted) =>
        listMembers(sessions(), options.engine, tenant, key, options.nowMs(), isWanted),
      confirm: (id, done) => this.confirm(id, done),
    });
    memory.onSubscription = (client, filter, by) => this.announcer.changed(client, filter, by);
    reads.serve(READ.ANNOUNCE, read => this.serveBarrier(read));
    reads.serve(READ.LEADER, ({ replica, respond }) =>
      respond(writeRangeSetId(this.writer.reset(), idOf(replica)).view()),
    );
  }

  // -- The gateway ---------------------------------------------------------------------------------------------

  /** Calls `done` with true when all nodes have all filters of the ranges in `span`, and with false after a time-out. */
  announceAll(span: Boundary, done: (isDone: boolean) => void): void {
    const request = { kind: READ.ANNOUNCE, span, atLeader: true, timeoutMs: ANNOUNCE_ALL_MS };
    this.reads.requestEach(
      request,
      () => undefined,
      missing => done(missing.length === 0),
    );
  }

  // -- The leader ----------------------------------------------------------------------------------------------

  private serveBarrier({ replica, body, respond }: ServedRead): void {
    this.followLeadership();
    const reader = new ByteReader(body);
    const tenant = body.length === 0 ? '' : reader.text();
    this.announcer.whenSeen(
      idOf(replica),
      tenant,
      body.length === 0 ? undefined : readFilters(reader),
      respond,
    );
  }

  private confirm(id: RangeSetId, done: (isLeader: boolean) => void): void {
    this.reads.request({ kind: READ.LEADER, span: id.boundary, atLeader: true }, response => {
      this.followLeadership();
      done(response !== undefined && isSameSet(readRangeSetId(new ByteReader(response.body)), id));
    });
  }

  /**
   * Begins and ends sets. It precedes every sending of changes, because a store that forgets a range must not withdraw its
   * filters. A range that is being merged takes no commands, so its last set stays true.
   */
  private followLeadership(): void {
    if (this.options.matchPeer === undefined) return;
    this.seenChanges = this.directory.changes;
    const led = this.directory.replicas.filter(
      one => this.directory.leads(one) && !one.isDestroyed && one.descriptor!.merging === undefined,
    );
    this.announcer.lead(led.map(idOf));
  }

  /** True if the store needs another turn even if no frame arrives. */
  get isPending(): boolean {
    return this.announcer.isPending || this.barriers.isPending;
  }

  /** Sends the changes of a turn. Call it after each turn of the store. */
  turned(): void {
    this.barriers.flush();
    if (this.seenChanges === this.directory.changes && !this.announcer.isPending) return;
    this.followLeadership();
    this.announcer.flush();
  }

  /** Handles ROUTES_RANGE from the match thread. */
  handle(body: ByteReader): void {
    this.announcer.handle(body);
  }

  /** To be called once a second. */
  tick(): void {
    this.announcer.tick();
  }

  /** Handles the death of a thread. The successor of the match thread is sent all sets in the next turn. */
  peerLost(peer: number): void {
    this.barriers.peerLost(peer);
    if (peer !== this.options.matchPeer) return;
    this.announcer.forget();
    this.seenChanges = -1;
  }
}

/** The leaders wait at most a minute for a node that takes their sets slowly (routes/own-ranges.ts). */
const ANNOUNCE_ALL_MS = 70_000;

function idOf({ descriptor, raft }: Replica): LedRange {
  const { keySpaceId, epoch, boundary, version } = descriptor!;
  return { keySpaceId, epoch, boundary, term: raft.term, namesMembers: version >= ORDERED_GROUPS_VERSION };
}
