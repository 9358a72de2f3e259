import type { RetainedPrefixes } from '../../common/contract/retained-prefixes.js';
import type { KvReader } from '../kv/engine/engine.js';
import { compareKeys, copyOf, KIND_TOPIC, kindAt, tenantOf } from '../kv/keys.js';
import type { Boundary } from '../kv/kv.js';
import { publishedAtMsOf, setterOf, willBytesOf } from './setter.js';
import { isBridgeStateKey } from './sys-topics.js';
import type { WillHosts } from './will-hosts.js';

export interface Totals {
  messages: number;
  bytes: number;
  /** The size of the wills that are stored with statuses. It is no part of `bytes`. */
  willBytes: number;
}

/** Counting this many entries takes about 2 ms. */
const STEP_ENTRIES = 2_000; // @tiny 2 16

/**
 * The retained messages of each tenant in one range, in memory. They are counted in short steps after the range has
 * opened, so the totals are too low until then. A change counts only if the steps have passed its key.
 *
 * The states of bridges and the stored wills are counted apart, because they must not displace the tenant's messages.
 * The replicated totals of the range include them, as those of every other release do.
 */
export class TenantTotals {
  readonly byTenant = new Map<string, Totals>();
  readonly bridgeStatesByTenant = new Map<string, Totals>();
  /** The size of the stored wills of all tenants. */
  willBytes = 0;
  private latestCountedMs = 0;
  /** The keys that are not counted yet, or undefined if there are none. */
  private rest: Boundary | undefined;
  private readonly prefixes: RetainedPrefixes | undefined;
  private willHosts: WillHosts | undefined;

  /** `prefixes` gets each topic that is counted. */
  constructor(prefixes?: RetainedPrefixes) {
    this.prefixes = prefixes;
  }

  get isComplete(): boolean {
    return this.rest === undefined;
  }

  /** No message of the range has a later time. */
  get latestMs(): number {
    return this.isComplete ? this.latestCountedMs : Number.POSITIVE_INFINITY;
  }

  /** The number of the states of bridges, of all tenants. */
  get bridgeStates(): number {
    let count = 0;
    for (const { messages } of this.bridgeStatesByTenant.values()) count += messages;
    return count;
  }

  /** `willHosts` gets the host of each stored will that is counted. */
  reset(boundary: Boundary, willHosts?: WillHosts): void {
    this.willHosts = willHosts;
    this.byTenant.clear();
    this.bridgeStatesByTenant.clear();
    this.willBytes = this.latestCountedMs = 0;
    this.rest = boundary;
    this.prefixes?.onLoading();
  }

  /** Counts the next entries. Call it outside transactions. */
  step(reader: KvReader, hasTime = () => true): void {
    if (this.rest === undefined) return;
    const { start, end } = this.rest;
    let left = STEP_ENTRIES;
    this.rest = undefined;
    reader.scan(start, end, (key, value) => {
      if (left-- === 0) this.rest = { start: copyOf(key), end };
      else if (key[kindAt(key)] === KIND_TOPIC) this.count(tenantOf(key), key, value);
      if (left > 0 && !hasTime()) left = 0;
      return left >= 0;
    });
  }

  private count(tenant: string, key: Uint8Array, value: Uint8Array): void {
    const setter = (this.prefixes || this.willHosts) && setterOf(value);
    this.add(tenant, key, 1, key.length + value.length, willBytesOf(setter));
    this.noteTime(publishedAtMsOf(value));
    if (setter !== undefined) this.addStatus(tenant, key);
    if (setter?.will !== undefined) this.willHosts?.add(setter.will.host);
  }

  noteTime(publishedAtMs: number): void {
    if (publishedAtMs > this.latestCountedMs) this.latestCountedMs = publishedAtMs;
  }

  addStatus(tenant: string, key: Uint8Array): void {
    this.prefixes?.addStatus(tenant, key, kindAt(key) + 1);
  }

  /** `bytes` includes `willBytes`. */
  change(tenant: string, key: Uint8Array, messages: number, bytes: number, willBytes = 0): void {
    if (this.rest === undefined || compareKeys(key, this.rest.start) < 0)
      this.add(tenant, key, messages, bytes, willBytes);
  }

  private add(tenant: string, key: Uint8Array, messages: number, bytes: number, willBytes: number): void {
    if (messages > 0) this.prefixes?.add(tenant, key, kindAt(key) + 1);
    const byTenant = isBridgeStateKey(key) ? this.bridgeStatesByTenant : this.byTenant;
    let totals = byTenant.get(tenant);
    if (totals === undefined) byTenant.set(tenant, (totals = { messages: 0, bytes: 0, willBytes: 0 }));
    totals.messages += messages;
    totals.bytes += bytes - willBytes;
    totals.willBytes += willBytes;
    this.willBytes += willBytes;
    if (totals.messages === 0) byTenant.delete(tenant);
  }
}
