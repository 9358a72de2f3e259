import { lookup, Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { Log } from '../../../common/base/env.js';
import { plainAddress } from '../../../common/base/ip.js';
import type { Address } from '../message.js';
import { formatAddress, parseAddress } from './address.js';

/**
 * Seeds as an operator writes them, turned into addresses:
 *
 * | seed | addresses |
 * | --- | --- |
 * | `10.0.0.1:4800`, `[fd00::1]:4800` | itself |
 * | `name:4800` | all A and AAAA records (and what the hosts file says) with that port |
 * | `name` | the same with the default port, 4800 |
 * | `_shoalmq._udp.example.org` | all SRV records: each target's addresses with the record's port |
 *
 * Names are asked for again and again, since the responses change as hosts come and go. A name that cannot be resolved
 * keeps the addresses of its last good answer, is told in one log line a minute, and is never given up.
 */

const DEFAULT_PORT = 4_800;

/**
 * The interval between lookups, and the shorter one that applies while some name does not resolve or some seed does not
 * answer. A node that was started again may have another address under the same name.
 */
export const RESOLVE_INTERVAL_MS = 30_000;
export const RESOLVE_RETRY_MS = 2_000;

/** The most addresses of one seed. A DNS response is untrusted input. */
const ADDRESSES_PER_SEED_MAX = 256;

const LOG_INTERVAL_MS = 60_000;
const SRV_TARGETS_MAX = 64;

/** The result of resolving one seed, for `cluster doctor`. */
export interface SeedResolution {
  readonly seed: string;
  readonly addresses: readonly Address[];
  /** The system's code (ENOTFOUND …) of the last lookup, '' when it went well. */
  readonly error: string;
}

interface Seed {
  readonly text: string;
  addresses: readonly Address[];
  error: string;
  loggedMs: number;
}

export interface SeedResolverOptions {
  readonly seeds: readonly string[];
  /** The address at which this host listens. Its own addresses are omitted, because a name often resolves to all hosts. */
  readonly bind: { readonly host: string; readonly port: number };
  readonly log: Log;
  /** Called with all addresses whenever they have changed. */
  readonly changed: (addresses: readonly Address[]) => void;
  /** Returns whether some address of the seeds belongs to no host of the cluster. */
  readonly hasSilentSeeds?: () => boolean;
  /** Asked for SRV records; the system's servers when not given. */
  readonly resolver?: Resolver;
}

export class SeedResolver {
  private readonly options: SeedResolverOptions;
  private readonly resolver: Resolver;
  private readonly seeds: Seed[];
  private ownIps: readonly string[] = [];
  private told: string | undefined;
  private timer: NodeJS.Timeout | undefined;
  private isClosed = false;

  constructor(options: SeedResolverOptions) {
    this.options = options;
    this.resolver = options.resolver ?? new Resolver({ timeout: 2_000, tries: 2 });
    this.seeds = [...new Set(options.seeds)].map(text => ({
      text,
      addresses: literal(text),
      error: '',
      loggedMs: Number.NEGATIVE_INFINITY,
    }));
  }

  /** Reports literal addresses before it returns, and the others as they resolve. */
  start(): void {
    this.tell();
    if (this.seeds.some(isName)) void this.round();
  }

  states(): readonly SeedResolution[] {
    return this.seeds.map(({ text, addresses, error }) => ({ seed: text, addresses, error }));
  }

  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
    this.resolver.cancel();
  }

  private async round(): Promise<void> {
    const names = this.seeds.filter(isName);
    await Promise.all(names.map(seed => this.resolve(seed)));
    if (!this.isClosed) this.wait(RESOLVE_INTERVAL_MS);
  }

  /** Starts the next round after `leftMs`, or earlier as soon as a seed fails. */
  private wait(leftMs: number): void {
    this.timer = setTimeout(() => {
      const hasFailed =
        this.seeds.some(({ error }) => error !== '') || this.options.hasSilentSeeds?.() === true;
      if (hasFailed || leftMs <= RESOLVE_RETRY_MS) void this.round();
      else this.wait(leftMs - RESOLVE_RETRY_MS);
    }, RESOLVE_RETRY_MS);
  }

  private async resolve(seed: Seed): Promise<void> {
    try {
      const found = seed.text.startsWith('_')
        ? await this.serviceAddresses(seed.text)
        : await hostAddresses(withPort(seed.text));
      seed.addresses = found.slice(0, ADDRESSES_PER_SEED_MAX);
      seed.error = '';
    } catch (error) {
      seed.error = (error as NodeJS.ErrnoException).code ?? String(error);
      this.complain(seed);
    }
    if (!this.isClosed) this.tell();
  }

  private async serviceAddresses(name: string): Promise<Address[]> {
    const records = (await this.resolver.resolveSrv(name)).slice(0, SRV_TARGETS_MAX);
    const responses = await Promise.allSettled(
      records.map(({ name: target, port }) => hostAddresses(formatAddress(target, port))),
    );
    const addresses = responses.flatMap(response => (response.status === 'fulfilled' ? response.value : []));
    const failed = responses.find(response => response.status === 'rejected');
    if (addresses.length === 0 && failed !== undefined) throw failed.reason;
    return addresses;
  }

  private complain(seed: Seed): void {
    const nowMs = performance.now();
    if (this.isClosed || nowMs - seed.loggedMs < LOG_INTERVAL_MS) return;
    seed.loggedMs = nowMs;
    const { text, error, addresses } = seed;
    this.options.log.warn({ seed: text, error, known: addresses.length }, 'a cluster seed does not resolve');
  }

  private tell(): void {
    const all = this.seeds.flatMap(({ addresses }) => addresses);
    const addresses = [...new Set(all)].filter(address => !this.isOwn(address)).sort();
    const text = addresses.join(' ');
    if (text === this.told) return;
    this.told = text;
    this.options.changed(addresses);
  }

  private isOwn(address: Address): boolean {
    const { host, port } = this.options.bind;
    const target = parseAddress(address);
    if (target === undefined || target.port !== port) return false;
    if (target.host === host) return true;
    if (host !== '0.0.0.0' && host !== '::') return false;
    try {
      this.ownIps = Object.values(networkInterfaces()).flatMap(
        list => list?.map(({ address: ip }) => ip) ?? [],
      );
    } catch {
      // The call needs a file descriptor. Without one, the previous addresses apply.
    }
    return this.ownIps.includes(target.host);
  }
}

/** Returns whether a seed has valid syntax. */
export function isSeed(text: string): boolean {
  if (text.startsWith('_')) return /^_[^.\s:]+\._(?:udp|tcp)\.[^\s:]+$/.test(text);
  return parseAddress(withPort(text)) !== undefined;
}

/** Returns whether a seed stands for exactly one host, whatever DNS says. `localhost` is reserved for that (RFC 6761, 6.3). */
export function isSingleHost(text: string): boolean {
  return literal(text).length > 0 || parseAddress(withPort(text))?.host.toLowerCase() === 'localhost';
}

function isName(seed: Seed): boolean {
  return literal(seed.text).length === 0;
}

/** The seed itself where it is an IP address. */
function literal(text: string): Address[] {
  if (text.startsWith('_')) return [];
  const target = parseAddress(withPort(text));
  return target !== undefined && isIP(target.host) !== 0 ? [formatAddress(target.host, target.port)] : [];
}

function withPort(text: string): Address {
  if (isIP(text) !== 0) return formatAddress(text, DEFAULT_PORT);
  return text.includes(':') ? text : `${text}:${DEFAULT_PORT}`;
}

async function hostAddresses(address: Address): Promise<Address[]> {
  const target = parseAddress(address);
  if (target === undefined) throw Object.assign(new Error(address), { code: 'EINVAL' });
  const found = await lookup(target.host, { all: true });
  return found.map(({ address: ip }) => formatAddress(plainAddress(ip), target.port));
}
