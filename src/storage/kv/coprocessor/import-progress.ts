import { type ByteReader, ByteWriter, ByteReader as Reader } from '../../../common/base/bytes.js';
import { crc32c } from '../engine/crc32c.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, prefixEnd } from '../keys.js';

const KIND_IMPORT_STEP = 0x61;

/**
 * Records how far a range has imported the data of each source, such as a backup or a node's old store. A source sends
 * its data in steps numbered from 1, and starts over after a crash. A step is never applied twice, because the data may
 * have changed since. A step whose predecessor is missing is ignored until it is sent again. Every range of the service
 * counts all steps, including those whose records belong to other ranges.
 *
 * Entries: `L service range 0x61 store` → u53, the last applied step.
 */
export class ImportProgress {
  private readonly service: number;
  private readonly rangeId: number;
  private readonly steps = new Map<number, number>();
  private readonly dirty = new Set<number>();
  private readonly reader = new Reader();

  constructor(service: number, rangeId: number) {
    this.service = service;
    this.rangeId = rangeId;
  }

  /** Reads a step header from `input`. If the step is the next one of its source, records it and returns true. */
  acceptStep(input: ByteReader, reader: KvReader): boolean {
    const store = input.u53();
    const step = input.u53();
    if (step !== this.stepsOf(store, reader) + 1) return false;
    this.steps.set(store, step);
    this.dirty.add(store);
    return true;
  }

  stepsOf(store: number, reader: KvReader): number {
    const known = this.steps.get(store);
    if (known !== undefined) return known;
    const value = reader.get(this.key(store));
    return value === undefined ? 0 : this.reader.over(value).u53();
  }

  /** Returns a checksum that is equal in ranges whose imports have made the same progress. */
  digest(reader: KvReader): number {
    const prefix = localKey(new ByteWriter(32), this.service, this.rangeId, KIND_IMPORT_STEP).view();
    let digest = 0;
    reader.scan(prefix, prefixEnd(prefix), (key, value) => {
      digest = crc32c(value, 0, value.length, crc32c(key, prefix.length, key.length, digest));
      return true;
    });
    return digest;
  }

  private key(store: number): Uint8Array {
    return localKey(new ByteWriter(32), this.service, this.rangeId, KIND_IMPORT_STEP).u53(store).view();
  }

  /** Writes the changed step counters at the end of a transaction. */
  finish(writer: KvWriter): void {
    if (this.dirty.size === 0) return;
    for (const store of this.dirty)
      writer.put(this.key(store), new ByteWriter(8).u53(this.steps.get(store)!).view());
    this.dirty.clear();
  }

  /** Discards the cached step counters, so that they are read from storage again. */
  reset(): void {
    this.steps.clear();
    this.dirty.clear();
  }
}

/** Reads the body behind the step header without advancing `input`. Returns undefined if another range has the body. */
export function peekStepBody<Body>(
  { bytes, position, end }: ByteReader,
  read: (body: ByteReader) => Body,
): Body | undefined {
  const start = position + STEP_END - 1;
  return start === end ? undefined : read(new Reader(bytes, start, end));
}

/** Returns the source id of the step header at the reader's position, without advancing the reader. */
export function peekSource(input: ByteReader): number {
  const at = input.position;
  const source = input.u53();
  input.position = at;
  return source;
}

/** Writes the header of an import step. */
export function writeStep(writer: ByteWriter, store: number, step: number): ByteWriter {
  return writer.u53(store).u53(step);
}

/**
 * The offset at which the step header ends in an import command: the command byte, then the fields of
 * {@link writeStep}.
 */
export const STEP_END = 1 + 8 + 8;

/** Returns the number of a source's steps that all ranges have applied, or 0 if there are no ranges. */
export function stepsInAll(
  ranges: readonly { readonly importProgress: ImportProgress }[],
  store: number,
  reader: KvReader,
): number {
  return ranges.length === 0
    ? 0
    : Math.min(...ranges.map(({ importProgress }) => importProgress.stepsOf(store, reader)));
}
