/** Decides which further messages fit into the memory of a sink. One message always does. */

import type { BridgeSettings } from '../../broker/config/bridges.js';
import { OWN_BYTES_DEFAULT, OWN_MESSAGES_DEFAULT } from '../../common/base/queue-limits.js';
import type { Holdings } from './holdings.js';

/** The sink takes stored messages up to this many batches. */
const BATCHES_HELD = 4;
/** The messages that are not stored may take this much memory, unless `queueBytesMax` is lower. */
const UNSTORED_BYTES_MAX = 64 * 1024 * 1024;
/** A sink that finds no message that its target takes reads this far ahead, however small its batches are. */
const SEARCH_MESSAGES = 16_000;
const SEARCH_BYTES = 64 * 1024 * 1024;
/** A sink for all tenants has this much more memory for the first message of each tenant. */
const FIRST_MESSAGES_BYTES = 4 * 1024 * 1024;
const NOTHING = { messages: 0, bytes: 0 };

export class Room {
  private readonly settings: BridgeSettings;
  private readonly holdings: Holdings;

  constructor(settings: BridgeSettings, holdings: Holdings) {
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
    if (isSearching) return bytes >= Math.max(bytesMax, SEARCH_BYTES);
    return bytes >= bytesMax || messages >= BATCHES_HELD * settings.batchMessagesMax;
  }

  takesUnstored(bytes: number, tenant: string | undefined): boolean {
    const { settings, holdings } = this;
    const { unstored } = holdings;
    if (unstored.messages === 0) return true;
    const own = tenant === undefined ? unstored : (holdings.of(tenant)?.unstored ?? NOTHING);
    const reservedBytes = tenant === undefined ? 0 : own.bytes;
    return (
      unstored.bytes + reservedBytes + bytes <= UNSTORED_BYTES_MAX &&
      own.bytes + bytes <= (settings.queueBytesMax ?? OWN_BYTES_DEFAULT) &&
      own.messages < (settings.queueMessagesMax ?? OWN_MESSAGES_DEFAULT)
    );
  }
}
