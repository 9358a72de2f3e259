import { randomBytes } from 'node:crypto';
import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { OpenListener } from '../../node/threads/listeners.js';
import type { Thread } from '../../node/threads/threads.js';
import type { Reply } from '../../rpc/handler.js';
import { type Codec, defineService, unary } from '../../rpc/service.js';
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

/**
 * Gives the secrets of TLS session tickets to this node's mqtt threads, and exchanges them with each other node in turn.
 * Only nodes with a TLS or WSS listener take part. The secrets exist only in memory, and travel only by RPC, which has
 * TLS where the cluster has; gossip does not.
 */
export class TicketSharing implements ClusterPart, Closable {
  private readonly clock: Clock;
  private readonly mqtt: () => readonly Thread[];
  private readonly listeners: () => readonly OpenListener[];
  private readonly set = new TicketSecretSet(() => randomBytes(SECRET_BYTES).toString('hex'));
  private context: ClusterContext | undefined;
  private isServing = false;
  private quickRounds = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(clock: Clock, mqtt: () => readonly Thread[], listeners: () => readonly OpenListener[]) {
    this.clock = clock;
    this.mqtt = mqtt;
    this.listeners = listeners;
    this.set.update(clock.wallMs());
    this.schedule();
  }

  /** Must be called before a thread opens its listeners. */
  sendTo(thread: Thread): void {
    this.send(thread);
    this.refresh();
  }

  private send(thread: Thread): void {
    // Each array has a buffer of its own, because the whole buffer of a view would be cloned.
    const secrets = this.set.inOrderOfUse.map(hex => Uint8Array.from(Buffer.from(hex, 'hex')));
    thread.send({ kind: 'tickets', secrets });
  }

  join(context: ClusterContext): void {
    this.context = context;
  }

  refresh(): void {
    const wasQuiet = this.quickRounds === 0;
    this.quickRounds = QUICK_ROUNDS;
    if (wasQuiet && this.timer !== undefined) this.schedule();
  }

  onAgentOutput(): void {}

  leftCluster(): void {
    this.context = undefined;
  }

  private schedule(): void {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.tick(), this.quickRounds > 0 ? QUICK_MS : QUIET_MS).unref();
  }

  private tick(): void {
    if (this.quickRounds > 0) this.quickRounds--;
    this.schedule();
    this.update([]);
    const { context } = this;
    if (context === undefined || !this.listeners().some(({ kind }) => kind === 'tls' || kind === 'wss'))
      return;
    if (!this.isServing) this.serve(context);
    void context.rpc
      .client(ticketService)
      .exchange.ask(this.set.known)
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
    if (this.timer === undefined || !this.set.update(this.clock.wallMs(), others)) return;
    for (const thread of this.mqtt()) this.send(thread);
    this.refresh();
  }

  close(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
  }
}
