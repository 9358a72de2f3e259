/** Reads the events of recorder.c, and builds the folders that a power cut may leave after any of them. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ByteReader } from '../../../src/base/bytes.js';
import type { SeededRandom } from '../../sim/random.js';

const KINDS = ['start', 'write', 'synced write', 'flush', 'unlink', 'puback'] as const;
const FILES = ['folder', 'data.mdb', 'redo.log', 'socket', 'other'] as const;
const SECTOR_BYTES = 512;
const BLOCK_BYTES = 4096;

export interface DiskEvent {
  readonly kind: (typeof KINDS)[number];
  readonly file: (typeof FILES)[number];
  readonly at: number;
  readonly bytes: Uint8Array;
}

export function eventsIn(trace: Buffer): DiskEvent[] {
  const events: DiskEvent[] = [];
  for (const reader = new ByteReader(trace); reader.remaining > 0; )
    events.push({
      kind: KINDS[reader.u32()]!,
      file: FILES[reader.u32()]!,
      at: reader.u32(),
      bytes: reader.blob(),
    });
  return events;
}

class CachedFile {
  private durable: Buffer = Buffer.alloc(0);
  unflushed: DiskEvent[] = [];

  store(writes: readonly DiskEvent[]): void {
    const size = this.sizeWith(writes);
    if (size > this.durable.length) this.durable = Buffer.concat([this.durable], size);
    for (const { bytes, at } of writes) this.durable.set(bytes, at);
  }

  private sizeWith(writes: readonly DiskEvent[]): number {
    return writes.reduce((size, { at, bytes }) => Math.max(size, at + bytes.length), this.durable.length);
  }

  /** Each unflushed write is missing, is whole, lacks some sectors, or has ruined the block in which it begins. */
  afterCut(random: SeededRandom): Buffer {
    const [keptShare, tornShare] = [random.pick([0, 0.5, 0.9, 1]), random.pick([0, 0.2, 1])];
    const kept = this.unflushed.filter(() => random.chance(keptShare));
    const image = Buffer.concat([this.durable], this.sizeWith(kept));
    for (const { at, bytes } of kept) {
      const isTorn = random.chance(tornShare);
      for (let from = 0; from < bytes.length; ) {
        const to = from + SECTOR_BYTES - ((at + from) % SECTOR_BYTES);
        if (!isTorn || random.chance(0.5)) image.set(bytes.subarray(from, to), at + from);
        from = to;
      }
      const block = at - (at % BLOCK_BYTES);
      if (isTorn && random.chance(0.5)) image.subarray(block, block + BLOCK_BYTES).fill(random.below(256));
    }
    return image;
  }
}

/** A folder behind a page cache. LMDB's synced write of its header lies in one sector, and counts as atomic. */
export class CachedFolder {
  /** The files that each name has had since the folder's last flush. The last one is current. */
  private readonly names = new Map<string, (CachedFile | undefined)[]>([
    ['data.mdb', [undefined]],
    ['redo.log', [undefined]],
  ]);

  apply(event: DiskEvent): void {
    const { kind, file } = event;
    if (file === 'folder') for (const files of this.names.values()) files.splice(0, files.length - 1);
    const files = this.names.get(file);
    if (files === undefined) return;
    if (files.at(-1) === undefined) files.push(new CachedFile());
    const current = files.at(-1)!;
    if (kind === 'unlink') files.push(undefined);
    else if (kind === 'write') current.unflushed.push(event);
    else current.store(kind === 'flush' ? current.unflushed.splice(0) : [event]);
  }

  writeAfterCut(path: string, random: SeededRandom): void {
    rmSync(path, { recursive: true, force: true });
    mkdirSync(path);
    for (const [name, files] of this.names) {
      const file = files[random.below(files.length)];
      if (file !== undefined) writeFileSync(join(path, name), file.afterCut(random));
    }
  }
}
