/** Counts the messages that a sink holds in memory, and divides that memory among the tenants of a sink for all tenants. */

import type { MemoryAccount } from '../../broker/mqtt/thread/memory-ledger.js';

export interface Amount {
  messages: number;
  bytes: number;
}

/** The messages that wait, are under way, or are being kept as dead letters. */
export class Holding {
  readonly stored: Amount = { messages: 0, bytes: 0 };
  readonly unstored: Amount = { messages: 0, bytes: 0 };
  /** Rises whenever the stored messages are forgotten, because their session has lost its connection. */
  connection = 0;

  get isEmpty(): boolean {
    return this.stored.messages + this.unstored.messages === 0;
  }

  add(isStored: boolean, messages: number, bytes: number): void {
    const amount = isStored ? this.stored : this.unstored;
    amount.messages += messages;
    amount.bytes += bytes;
  }

  forgetStored(): void {
    this.connection++;
    this.stored.messages = this.stored.bytes = 0;
  }
}

/** The holding of a whole sink, with the part of each tenant that has messages in it. */
export class Holdings extends Holding {
  private readonly parts = new Map<string, Holding>();
  /** Is charged with the messages that are not stored. It is null once the sink has closed. */
  private memory: MemoryAccount | null;
  /** The tenant of the messages that name none. */
  readonly tenant: string;

  constructor(memory: MemoryAccount, tenant: string) {
    super();
    this.memory = memory;
    this.tenant = tenant;
  }

  /** Returns undefined if the sink holds nothing of the tenant. */
  of(tenant: string): Holding | undefined {
    return this.parts.get(tenant);
  }

  /** Counts messages, or releases them with negative numbers. Returns the tenant's part, if a tenant is given. */
  addFor(
    tenant: string | undefined,
    isStored: boolean,
    messages: number,
    bytes: number,
  ): Holding | undefined {
    this.add(isStored, messages, bytes);
    if (!isStored) this.memory?.charge(tenant ?? this.tenant, bytes);
    if (tenant === undefined) return undefined;
    const part = this.parts.get(tenant) ?? new Holding();
    part.add(isStored, messages, bytes);
    if (part.isEmpty) this.parts.delete(tenant);
    else this.parts.set(tenant, part);
    return part;
  }

  close(): void {
    for (const [tenant, { unstored }] of this.parts)
      this.addFor(tenant, false, -unstored.messages, -unstored.bytes);
    this.addFor(undefined, false, -this.unstored.messages, -this.unstored.bytes);
    this.memory = null;
  }

  override forgetStored(): void {
    for (const tenant of this.parts.keys()) this.forgetStoredOf(tenant);
    super.forgetStored();
  }

  /** Returns whether the tenant had stored messages. */
  forgetStoredOf(tenant: string): boolean {
    const part = this.parts.get(tenant);
    if (part === undefined || part.stored.messages === 0) return false;
    this.add(true, -part.stored.messages, -part.stored.bytes);
    part.forgetStored();
    if (part.isEmpty) this.parts.delete(tenant);
    return true;
  }
}
