import { assert } from '../../../common/base/assert.js';
import type { TimeSample } from '../../../common/base/common-time.js';
import type { Env } from '../../../common/base/env.js';
import { HybridClock } from '../../../common/base/hlc.js';
import type { CrdtMessage } from '../../crdt/message.js';
import type { HostEvent, Ready, Send, UnderlayMachine } from '../machine.js';
import type { Address, HostId, Message, Packet, Path } from '../message.js';
import { DATAGRAM_BYTES_MAX, STREAM_PACKET_BYTES_MAX } from '../transport.js';
import { decodePacket, encodePacket, PACKET_MESSAGES_MAX } from '../wire/codec.js';
import { environmentHash } from '../wire/environment.js';
import { messageBytes, PACKET_BYTES } from '../wire/message-size.js';
import { type SeedResolution, SeedResolver } from './resolve.js';
import { Seal } from './seal.js';
import { openSockets, type SocketOptions, type SocketStats, type SocketTransport } from './sockets.js';
import type { StreamTls } from './stream-tls.js';

/**
 * Runs the underlay's state machine on the real network, on the main thread. The driver opens and decodes packets,
 * processes `ready()` after each input, keeps one timer for `nextDeadlineMs()`, and resolves the seeds.
 *
 * Upper layers must change the machine through `act`, so that its output is processed at once.
 */
export interface DriverOptions {
  /** The machine's `address` is the advertised one, and `sockets` holds the bound one. */
  readonly machine: UnderlayMachine;
  readonly env: Env;
  /** `cluster.env`. */
  readonly environment: string;
  readonly sockets: SocketOptions;
  /** The cluster keys, starting with the sealing key. Without keys, packets are unencrypted. */
  readonly keys: readonly string[];
  /** The seeds as the operator wrote them (`resolve.ts`). */
  readonly seeds: readonly string[];
  /** The clock is shared with the layers above, so that their stamps exceed every received stamp. */
  readonly clock?: HybridClock;
  /** Cluster time. It travels with every packet, so a host that knows another has also received its time. */
  readonly time?: {
    tell(): TimeSample;
    hear(told: TimeSample, sender?: { address: Address; wallMs: number }): void;
  };
}

/** Receives the machine's output. It may call `act`, whose output is delivered after the callback returns. */
export interface DriverSink {
  event(event: HostEvent): void;
  payload(from: HostId, channel: string, bytes: Uint8Array): void;
  crdt(from: HostId, map: string, message: CrdtMessage): void;
}

/** Counted since the start. Bytes are the transport's payload: envelope included, headers of IP, UDP, TCP not. */
export interface DriverCounters {
  datagramsIn: number;
  datagramBytesIn: number;
  datagramsOut: number;
  datagramBytesOut: number;
  streamPacketsIn: number;
  streamBytesIn: number;
  streamPacketsOut: number;
  streamBytesOut: number;
  /** Refused packets by reason: no key opens them, replayed, clock too far off, invalid envelope. */
  refusedKey: number;
  refusedReplay: number;
  refusedStale: number;
  refusedMalformed: number;
  /** Packets that were opened but could not be decoded. */
  undecodable: number;
  unreachableDatagram: number;
  unreachableStream: number;
  /** Messages that did not fit a datagram and went by stream. */
  promoted: number;
  /** Messages above the largest stream packet: not sent. */
  tooLarge: number;
}

/** The longest delay of the timer, which applies when the machine has no deadline. */
const SLEEP_MAX_MS = 60_000;

/** Rounds of callbacks that cause each other before the event loop has its turn. */
const ROUNDS_MAX = 64;

/** How long the last stream packets of a leaving host may take to be acknowledged. */
const FLUSH_MS = 500;

export class UnderlayDriver {
  readonly machine: UnderlayMachine;
  readonly counters: DriverCounters = {
    datagramsIn: 0,
    datagramBytesIn: 0,
    datagramsOut: 0,
    datagramBytesOut: 0,
    streamPacketsIn: 0,
    streamBytesIn: 0,
    streamPacketsOut: 0,
    streamBytesOut: 0,
    refusedKey: 0,
    refusedReplay: 0,
    refusedStale: 0,
    refusedMalformed: 0,
    undecodable: 0,
    unreachableDatagram: 0,
    unreachableStream: 0,
    promoted: 0,
    tooLarge: 0,
  };
  private readonly options: DriverOptions;
  private readonly sink: DriverSink;
  private readonly seal: Seal;
  private readonly clock: HybridClock;
  private readonly environment: number;
  private transport: SocketTransport | undefined;
  private resolver: SeedResolver | undefined;
  private timer: NodeJS.Timeout | undefined;
  private armedMs = Number.POSITIVE_INFINITY;
  private isProcessing = false;
  private leaving: (() => void)[] = [];
  private state: 'new' | 'started' | 'closed' = 'new';

  /** Throws SHOAL_CLUSTER_KEY. */
  constructor(options: DriverOptions, sink: DriverSink) {
    this.options = options;
    this.sink = sink;
    this.machine = options.machine;
    this.seal = new Seal(options.keys);
    this.clock = options.clock ?? new HybridClock();
    this.environment = environmentHash(options.environment);
  }

  /** Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED, SHOAL_TLS_CERTIFICATE. Once only. */
  async start(): Promise<void> {
    assert(this.state === 'new', 'a driver starts once');
    this.state = 'started';
    const { sockets, seeds, env } = this.options;
    const transport = await openSockets(sockets, {
      packet: (bytes, from, path) => this.receive(bytes, from, path),
      unreachable: (to, path) => this.unreachable(to, path),
    });
    if (this.isClosed) return transport.close();
    this.transport = transport;
    this.resolver = new SeedResolver({
      seeds,
      bind: { host: sockets.host, port: transport.port },
      log: env.log,
      changed: addresses => this.act(machine => machine.setSeeds(addresses)),
      hasSilentSeeds: () => this.machine.silentSeeds().length > 0,
    });
    this.resolver.start();
    this.act(machine => machine.tick());
  }

  /** Runs an action on the machine and then processes the machine's output. */
  act<T>(action: (machine: UnderlayMachine) => T): T {
    const outcome = action(this.machine);
    this.processReady();
    return outcome;
  }

  /** Announces that this host leaves. Resolves when that has spread or timed out. Call `close` afterwards. */
  async leave(): Promise<void> {
    if (this.state !== 'started') return;
    const left = new Promise<void>(resolve => this.leaving.push(resolve));
    this.act(machine => machine.leave());
    await left;
    await this.transport?.flush(FLUSH_MS);
  }

  /** Stops sending. Resolves when the ports are free. */
  async close(): Promise<void> {
    this.state = 'closed';
    clearTimeout(this.timer);
    this.resolver?.close();
    this.settleLeave();
    await this.transport?.close();
  }

  /** New certificates for connections from now on, where there were some from the start. Throws SHOAL_TLS_CERTIFICATE. */
  renewTls(tls: StreamTls): void {
    this.transport?.renewTls(tls);
  }

  /** Other keys from now on, where there were some from the start. Throws SHOAL_CLUSTER_KEY. */
  renewKeys(keys: readonly string[]): void {
    this.seal.renew(keys);
  }

  /** Returns the gauges and counters of the sockets, or undefined before the start. */
  stats(): SocketStats | undefined {
    return this.transport?.stats();
  }

  seeds(): readonly SeedResolution[] {
    return this.resolver?.states() ?? [];
  }

  private get isClosed(): boolean {
    return this.state === 'closed';
  }

  /** Handles a packet. Returns false if it is not a valid packet of this cluster. */
  private receive(bytes: Uint8Array, from: Address, path: Path): boolean {
    if (this.isClosed) return true;
    const { counters, machine } = this;
    if (path === 'datagram') {
      counters.datagramsIn++;
      counters.datagramBytesIn += bytes.length;
    } else {
      counters.streamPacketsIn++;
      counters.streamBytesIn += bytes.length;
    }
    const wallMs = this.options.env.clock.wallMs();
    const opened = this.seal.open(bytes, wallMs);
    if (opened.kind !== 'ok') {
      this.refuse(opened.kind, from);
      return false;
    }
    const packet = decodePacket(opened.bytes);
    if (packet === undefined) {
      counters.undecodable++;
      this.act(() => machine.receiveSealed(from, 'malformed'));
      return false;
    }
    if (packet.environment === this.environment && !machine.isForeign(packet)) {
      this.clock.observe(packet.hlc, wallMs);
      const sender = path === 'datagram' ? { address: from, wallMs: packet.wallMs } : undefined;
      if (packet.time !== undefined) this.options.time?.hear(packet.time, sender);
    }
    machine.receive(packet, from, path);
    this.processReady();
    return true;
  }

  private refuse(reason: 'key' | 'replay' | 'stale' | 'malformed', from: Address): void {
    const { counters, machine } = this;
    if (reason === 'key') counters.refusedKey++;
    else if (reason === 'replay') counters.refusedReplay++;
    else if (reason === 'stale') counters.refusedStale++;
    else counters.refusedMalformed++;
    this.act(() => machine.receiveSealed(from, reason === 'stale' ? 'replay' : reason));
  }

  private unreachable(to: Address, path: Path): void {
    if (this.isClosed) return;
    if (path === 'datagram') this.counters.unreachableDatagram++;
    else this.counters.unreachableStream++;
    this.machine.unreachable(to, path);
    this.processReady();
  }

  private processReady(): void {
    if (this.isProcessing || this.transport === undefined || this.isClosed) return;
    this.isProcessing = true;
    let round = 0;
    try {
      for (; round < ROUNDS_MAX; round++) {
        const ready = this.machine.ready();
        if (isEmpty(ready)) break;
        for (const send of ready.sends) this.send(send);
        this.tell(ready);
      }
    } finally {
      this.isProcessing = false;
    }
    if (this.isClosed) return;
    if (round === ROUNDS_MAX) setImmediate(() => this.processReady());
    if (this.leaving.length > 0 && this.machine.left()) this.settleLeave();
    this.arm();
  }

  private tell({ events, payloads, crdt }: Ready): void {
    for (const event of events) this.sink.event(event);
    for (const { from, channel, bytes } of payloads) this.sink.payload(from, channel, bytes);
    for (const { from, map, message } of crdt) this.sink.crdt(from, map, message);
  }

  private arm(): void {
    const deadlineMs = this.machine.nextDeadlineMs();
    if (this.timer !== undefined && deadlineMs === this.armedMs) return;
    clearTimeout(this.timer);
    this.armedMs = deadlineMs;
    const waitMs = Math.ceil(deadlineMs - this.options.env.clock.monotonicMs());
    this.timer = setTimeout(
      () => {
        this.timer = undefined;
        this.act(machine => machine.tick());
      },
      Math.min(Math.max(waitMs, 0), SLEEP_MAX_MS),
    );
  }

  private settleLeave(): void {
    const { leaving } = this;
    this.leaving = [];
    for (const resolve of leaving) resolve();
  }

  /** Splits the messages for one address into packets that fit, going by their estimated sizes. */
  private send({ to, path, messages }: Send): void {
    const bytesMax = path === 'datagram' ? DATAGRAM_BYTES_MAX : STREAM_PACKET_BYTES_MAX;
    let start = 0;
    let bytes = PACKET_BYTES;
    for (let at = 0; at < messages.length; at++) {
      const more = messageBytes(messages[at]!);
      if (at > start && (bytes + more > bytesMax || at - start === PACKET_MESSAGES_MAX)) {
        this.sendPacket(to, path, messages.slice(start, at));
        start = at;
        bytes = PACKET_BYTES;
      }
      bytes += more;
    }
    if (start < messages.length) this.sendPacket(to, path, start === 0 ? messages : messages.slice(start));
  }

  /** The estimate may be wrong: what does not fit after all goes in two halves, a single message by stream. */
  private sendPacket(to: Address, path: Path, messages: readonly Message[]): void {
    const { counters, seal } = this;
    const wallMs = this.options.env.clock.wallMs();
    const packet: Packet = {
      environment: this.environment,
      from: this.machine.self.id,
      incarnation: this.machine.self.incarnation,
      hlc: this.clock.next(wallMs),
      wallMs,
      time: this.options.time?.tell(),
      claim: this.machine.claim(messages),
      messages,
    };
    const encoded = encodePacket(packet);
    const bytes = encoded.length + seal.overheadBytes;
    if (bytes > (path === 'datagram' ? DATAGRAM_BYTES_MAX : STREAM_PACKET_BYTES_MAX)) {
      if (messages.length > 1) {
        const middle = messages.length >> 1;
        this.sendPacket(to, path, messages.slice(0, middle));
        this.sendPacket(to, path, messages.slice(middle));
      } else if (path === 'datagram') {
        counters.promoted++;
        this.sendPacket(to, 'stream', messages);
      } else counters.tooLarge++;
      return;
    }
    if (path === 'datagram') {
      counters.datagramsOut++;
      counters.datagramBytesOut += bytes;
    } else {
      counters.streamPacketsOut++;
      counters.streamBytesOut += bytes;
    }
    this.transport!.send(to, path, seal.seal(encoded, path, wallMs));
  }
}

function isEmpty({ sends, events, payloads, crdt }: Ready): boolean {
  return sends.length === 0 && events.length === 0 && payloads.length === 0 && crdt.length === 0;
}
