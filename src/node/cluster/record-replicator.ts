import { setTimeout as sleep } from 'node:timers/promises';
import { NO_BYTES } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { mapKeyFault } from '../../kv/map/map-codec.js';
import type { AgentOutput } from '../../overlay/agent.js';
import { RECORD_PREFIX, type Records, RecordsError } from '../../records/records.js';
import { Replication } from '../../records/replication.js';
import type { KvRelay } from '../relay/relay.js';
import type { ClusterContext, ClusterPart } from './part.js';
import { recordMap } from './record-map.js';

/** Each node registers one member under this agent. A message is the key of a changed record, in UTF-8. */
const AGENT = 'records';
const MEMBER = 'copy';
const RETRY_MS = 250;
/** This reading finds the changes that no message announced, such as those of `shoalmq kv put`. */
const REFRESH_ALL_MS = 60_000;

/** Connects a cluster node's records to the map and to the other nodes. */
export class RecordReplicator implements ClusterPart, Closable {
  private readonly records: Records;
  private readonly relay: KvRelay;
  private readonly env: Env;
  private context: ClusterContext | undefined;
  private replication: Replication | undefined;
  private timer: NodeJS.Timeout | undefined;

  /** `relay` belongs to the default store group, which has the map. */
  constructor(records: Records, relay: KvRelay, env: Env) {
    this.records = records;
    this.relay = relay;
    this.env = env;
    records.commit = async (key, update) => {
      if (this.replication !== undefined) return this.replication.commit(key, update);
      throw new RecordsError('unavailable', 'the asked node is not in its cluster now: ask another node');
    };
  }

  join(context: ClusterContext): void {
    const { records, relay, env } = this;
    this.context = context;
    const agent = context.overlay.host(AGENT);
    agent.register(MEMBER, NO_BYTES);
    const replication = new Replication({
      records,
      // The stores join the cluster after the parts, so the relay has no access yet.
      map: recordMap({ call: (...request) => relay.access?.call(...request) ?? false }, env.clock),
      log: env.log,
      pause: () => sleep(RETRY_MS, undefined, { ref: false }),
      announce: key => {
        if (this.context === undefined) return;
        agent.multicast(MEMBER, MEMBER, Buffer.from(key));
        context.overlayUsed();
      },
    });
    this.replication = replication;
    this.timer = setInterval(() => replication.refresh(), REFRESH_ALL_MS);
    replication.refresh();
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent !== AGENT) return;
    // A node that leaves may not have announced its last change, and one that joins did not know this node before.
    if (output.kind === 'member-joined' || output.kind === 'member-left') this.replication?.refresh();
    if (output.kind !== 'message' || output.from.host === this.context?.self.id) return;
    const key = Buffer.from(output.bytes).toString();
    if (key.startsWith(RECORD_PREFIX) && mapKeyFault(key) === undefined) this.replication?.refresh(key);
  }

  /** Stops replicating. The copy stays in force. */
  leftCluster(): void {
    const { context } = this;
    this.close();
    context?.overlay.unhost(AGENT);
  }

  close(): void {
    clearInterval(this.timer);
    this.replication?.close();
    this.replication = this.context = undefined;
  }
}
