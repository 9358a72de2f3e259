/** Decides which further messages fit into the memory of a sink. One message always does. */

import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { MemoryAccount } from '../../broker/mqtt/thread/memory-ledger.js';
import { OWN_BYTES_DEFAULT, OWN_MESSAGES_DEFAULT } from '../../common/base/queue-limits.js';
import type { Holdings } from './holdings.js';

/** The sink takes stored messages up to this many batches. */
const BATCHES_HELD = 4;
/** A sink that finds no message that its target takes reads this far ahead, however small its batches are. */
const SEARCH_MESSAGES = 16_000;
/** A sink for all tenants has this much more memory for the first message of each tenant. */
const FIRST_MESSAGES_BYTES = 4 * 1024 * 1024;
const NOTHING = { messages: 0, bytes: 0 };

export class Room {
  private readonly settings: BridgeSettings;
  private readonly holdings: Holdings;
  private readonly memory: MemoryAccount;
  /** The stored messages beyond the usual batches, as `memory` was last charged with them. */
  private searchedBytes = 0;

  constructor(settings: BridgeSettings, holdings: Holdings, memory: MemoryAccount) {
    this.memory = memory;
    this.settings = settings;
    this.holdings = holdings;
  }

  get inflightMax(): number {
    return Math.min(Math.max(BATCHES_HELD * this.settings.batchMessagesMax, SEARCH_MESSAGES), 0xffff);
  }

  isFull(isSearching: boolean): boolean {
    const { messages, bytes } = this.holdings.stored;
    return this.isFullWith(messages, bytes, isSearching);
  }

  /** A tenant's own messages count twice, so that it leaves as much free as it takes. */
  isFullFor(tenant: string, isSearching: boolean): boolean {
    const { stored } = this.holdings;
    const own = this.holdings.of(tenant)?.stored ?? NOTHING;
    if (own.messages === 0) return this.isFullWith(0, stored.bytes - FIRST_MESSAGES_BYTES, isSearching);
    return this.isFullWith(stored.messages + own.messages, stored.bytes + own.bytes, isSearching);
  }

  private isFullWith(messages: number, bytes: number, isSearching: boolean): boolean {
    const { settings } = this;
    const bytesMax = BATCHES_HELD * settings.batchBytesMax;
    if (isSearching)
      return bytes >= Math.max(bytesMax, this.memory.bytesMaxFor(this.holdings.tenant, this.searchedBytes));
    return bytes >= bytesMax || messages >= BATCHES_HELD * settings.batchMessagesMax;
  }

  /** Charges what a search has read ahead. Call it ten times a second, and after the stored messages are forgotten. */
  recharge(): void {
    const { holdings, settings } = this;
    const bytes = Math.max(0, holdings.stored.bytes - BATCHES_HELD * settings.batchBytesMax);
    this.memory.charge(holdings.tenant, bytes - this.searchedBytes);
    this.searchedBytes = bytes;
  }

  /** A forecast leaves no trace in the account. */
  takesUnstored(bytes: number, tenant: string | undefined, isForecast: boolean): boolean {
    const { settings, holdings, memory } = this;
    if (holdings.unstored.messages === 0) return true;
    const own = tenant === undefined ? holdings.unstored : (holdings.of(tenant)?.unstored ?? NOTHING);
    const payer = tenant ?? holdings.tenant;
    return (
      own.bytes + bytes <= (settings.queueBytesMax ?? OWN_BYTES_DEFAULT) &&
      own.messages < (settings.queueMessagesMax ?? OWN_MESSAGES_DEFAULT) &&
      (isForecast ? memory.fits(payer, own.bytes, bytes) : memory.admits(payer, own.bytes, bytes))
    );
  }
}
