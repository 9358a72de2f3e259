import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Random } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { Engine } from '../engine/engine.js';
import { copyOf, recordKey } from '../keys.js';
import { RECORD, RECORDS_VERSION } from './records.js';

/** Identifies a store for as long as its data exists. */
export interface StoreIdentity {
  /** The store's random id, from 1 to 2^53 - 1. */
  readonly store: number;
  /** Counts how often the store was opened, including this time. A change tells other stores that it has restarted. */
  readonly starts: number;
}

/**
 * Reads or creates a store's identity and counts this start. The identity record carries the version of all records, so
 * a store written by a newer ShoalMQ fails here with SHOAL_STORAGE_VERSION before anything else is read.
 */
export function openIdentity(engine: Engine, random: Random): StoreIdentity {
  const key = recordKey(new ByteWriter(16), RECORD.IDENTITY, 0).copy();
  const stored = engine.get(key);
  let store = 0;
  let starts = 0;
  if (stored !== undefined) {
    const reader = new ByteReader(copyOf(stored));
    const version = reader.u32();
    if (version > RECORDS_VERSION)
      throw new ShoalError(
        'SHOAL_STORAGE_VERSION',
        `the store has records of version ${version}, but this release supports only up to ${RECORDS_VERSION}`,
      );
    store = reader.u53();
    starts = reader.u53();
  }
  while (store === 0) store = randomU53(random);
  const identity = { store, starts: starts + 1 };
  const value = new ByteWriter(32).u32(RECORDS_VERSION).u53(identity.store).u53(identity.starts);
  // Commits become durable in order, so no other record of the store is durable before its identity.
  engine.write(
    writer => writer.put(key, value.view()),
    () => undefined,
  );
  return identity;
}

/** Returns a random integer from 0 to 2^53 - 1. */
export function randomU53(random: Random): number {
  return (random.u32() & 0x1f_ffff) * 0x1_0000_0000 + random.u32();
}
