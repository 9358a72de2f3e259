import { randomBytes } from 'node:crypto';
import type { Reply } from '../../../cluster/rpc/handler.js';
import { type Codec, defineService, unary } from '../../../cluster/rpc/service.js';
import type { ClusterContext } from '../../control/cluster.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { TICKET_SECRETS } from './thread.js';
import { SECRET_BYTES, type TicketSecret, TicketSecretSet } from './ticket-secrets.js';

type Secrets = readonly TicketSecret[];

/** An encoded secret is its day (u32), its time of creation (f64) and its bytes. */
const ENTRY_BYTES = 4 + 8 + SECRET_BYTES;
/** After a change of secrets, listeners or members, a node makes this many exchanges in quick succession. */
const QUICK_ROUNDS = 40;
const QUICK_MS = 250;
const QUIET_MS = 5000;

const secrets: Codec<Secrets> = {
  encode(value) {
    const bytes = Buffer.alloc(value.length * ENTRY_BYTES);
    let at = 0;
    for (const { day, createdMs, hex } of value) {
      at = bytes.writeDoubleLE(createdMs, bytes.writeUInt32LE(day, at));
      at += bytes.write(hex, at, 'hex');
    }
    return bytes;
  },
  decode(encoded) {
    if (encoded.length % ENTRY_BYTES !== 0) return undefined;
    const bytes = Buffer.from(encoded);
    const value: TicketSecret[] = [];
    for (let at = 0; at < bytes.length; at += ENTRY_BYTES) {
      const hex = bytes.toString('hex', at + ENTRY_BYTES - SECRET_BYTES, at + ENTRY_BYTES);
      value.push({ day: bytes.readUInt32LE(at), createdMs: bytes.readDoubleLE(at + 4), hex });
    }
    return value.every(({ createdMs }) => Number.isFinite(createdMs)) ? value : undefined;
  },
};

const ticketService = defineService('tickets', {
  exchange: unary({
    request: secrets,
    response: secrets,
    idempotent: true,
    balance: 'weighted-round-robin',
    messageBytesMax: 4096,
    deadlineMs: 1000,
  }),
});

export const ticketsFeature = feature({ name: 'tickets', start: context => new TicketSharing(context) });

/**
 * Gives the secrets of TLS session tickets to this node's mqtt threads, and exchanges them with each other node in turn.
 * Only nodes with a TLS or WSS listener take part. The secrets exist only in memory, and travel only by RPC, which has
 * TLS where the cluster has; gossip does not. Their encoding must not change, so that clients resume their
 * sessions during an upgrade, when all of them reconnect.
 */
export class TicketSharing implements Hooks {
  private readonly feature: FeatureContext;
  private readonly set = new TicketSecretSet(() => randomBytes(SECRET_BYTES).toString('hex'));
  private isServing = false;
  private quickRounds = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(feature: FeatureContext) {
    this.feature = feature;
    this.set.update(feature.env.clock.wallMs());
    this.publish();
    this.schedule();
    feature.nodes.follow({ join: () => undefined, refresh: () => this.refresh() });
  }

  open(): void {
    this.refresh();
  }

  reload(): void {
    this.refresh();
  }

  private publish(): void {
    // Each array has a buffer of its own, because the whole buffer of a view would be cloned.
    const secrets = this.set.inOrderOfUse.map(hex => Uint8Array.from(Buffer.from(hex, 'hex')));
    this.feature.threads.publish(TICKET_SECRETS, secrets);
  }

  private refresh(): void {
    const wasQuiet = this.quickRounds === 0;
    this.quickRounds = QUICK_ROUNDS;
    if (wasQuiet && this.timer !== undefined) this.schedule();
  }

  private schedule(): void {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.tick(), this.quickRounds > 0 ? QUICK_MS : QUIET_MS).unref();
  }

  private tick(): void {
    if (this.quickRounds > 0) this.quickRounds--;
    this.schedule();
    this.update([]);
    const { nodes, node } = this.feature;
    const { context } = nodes;
    if (context === undefined || !node.listeners().some(({ kind }) => kind === 'tls' || kind === 'wss'))
      return;
    if (!this.isServing) this.serve(context);
    void context.rpc
      .client(ticketService)
      .exchange.request(this.set.known)
      .then(result => result.kind === 'ok' && this.update(result.value));
  }

  private serve(context: ClusterContext): void {
    const exchange = (others: Secrets, reply: Reply<Secrets>) => {
      this.update(others);
      reply.done(this.set.known);
    };
    this.isServing = true;
    context.own(context.rpc.serve(ticketService, { exchange }, { id: String(context.self.id) }));
    this.refresh();
  }

  private update(others: Secrets): void {
    if (this.timer === undefined || !this.set.update(this.feature.env.clock.wallMs(), others)) return;
    this.publish();
    this.refresh();
  }

  close(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
  }
}
