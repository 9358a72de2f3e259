import { type ByteReader, ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { crc32c } from '../engine/crc32c.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, prefixEnd } from '../keys.js';

const KIND_ADOPTED = 0x61;

/**
 * How far a range has taken over what nodes had stored for themselves. Such a store says what it has in steps, numbered from
 * 1, and begins again after a crash: what is done is not done twice, since much may have happened to it, and a step whose
 * predecessor is missing waits until it is said again. Each range of the service counts all steps, whoever
 * has their records.
 *
 * Entries: `L service range 0x61 store` → u53, the last step.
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

  /** Whether the step that `input` names is to be done now. It stands behind that then. */
  begins(input: ByteReader, reader: KvReader): boolean {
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

  /** Equal in ranges that have come equally far. */
  digest(reader: KvReader): number {
    const prefix = localKey(new ByteWriter(32), this.service, this.rangeId, KIND_ADOPTED).view();
    let digest = 0;
    reader.scan(prefix, prefixEnd(prefix), (key, value) => {
      digest = crc32c(value, 0, value.length, crc32c(key, prefix.length, key.length, digest));
      return true;
    });
    return digest;
  }

  private key(store: number): Uint8Array {
    return localKey(new ByteWriter(32), this.service, this.rangeId, KIND_ADOPTED).u53(store).view();
  }

  /** The transaction ends. */
  finish(writer: KvWriter): void {
    if (this.dirty.size === 0) return;
    for (const store of this.dirty)
      writer.put(this.key(store), new ByteWriter(8).u53(this.steps.get(store)!).view());
    this.dirty.clear();
  }

  /** Only what is stored counts. */
  reset(): void {
    this.steps.clear();
    this.dirty.clear();
  }
}

/** The store of the step that `input` stands at, and stays at. */
export function peekSource(input: ByteReader): number {
  const at = input.position;
  const source = input.u53();
  input.position = at;
  return source;
}

/** What a step begins with. */
export function writeStep(writer: ByteWriter, store: number, step: number): ByteWriter {
  return writer.u53(store).u53(step);
}

/** Of a command that is a step: its kind, and what {@link writeStep} writes. */
export const STEP_END = 1 + 8 + 8;

/** Steps of a store that all ranges have done; 0 without ranges. */
export function stepsInAll(
  ranges: readonly { readonly adopted: ImportProgress }[],
  store: number,
  reader: KvReader,
): number {
  return ranges.length === 0 ? 0 : Math.min(...ranges.map(({ adopted }) => adopted.stepsOf(store, reader)));
}
