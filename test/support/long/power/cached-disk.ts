/**
 * A model of a file system behind a page cache, which promises as little as POSIX does. The content of a file is durable
 * after a flush of that file, and a name after a flush of its folder. Until then each name may keep any of the files that it
 * has had, regardless of the other names, so a rename can be lost, or can outlast the content.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { SeededRandom } from '../../sim/random.js';
import type { DiskEvent } from './recording.js';

const SECTOR_BYTES = 512;
const BLOCK_BYTES = 4096;
/** These files are overwritten in place. All others only grow. */
export const DATABASE_FILE = /(^|\/)(data\.mdb|lock\.mdb|redo\.(log|\d+))$/;

/** Returns a copy of `content` with the changes. */
function changed(content: Buffer, changes: readonly DiskEvent[]): Buffer {
  const image = Buffer.concat([content], sizeWith(content, changes));
  let size = content.length;
  for (const { kind, at, bytes } of changes) {
    if (kind === 'truncate') image.fill(0, at);
    else image.set(bytes, at);
    size = kind === 'truncate' ? at : Math.max(size, at + bytes.length);
  }
  return image.subarray(0, size);
}

function sizeWith(content: Buffer, changes: readonly DiskEvent[]): number {
  return changes.reduce((size, { at, bytes }) => Math.max(size, at + bytes.length), content.length);
}

class CachedFile {
  private durable: Buffer = Buffer.alloc(0);
  private readonly unflushed: DiskEvent[] = [];

  get content(): Buffer {
    return this.unflushed.length === 0 ? this.durable : changed(this.durable, this.unflushed);
  }

  /** LMDB's synced write of its header lies in one sector, and counts as atomic. */
  apply(event: DiskEvent): void {
    if (event.kind === 'write' || event.kind === 'truncate') return void this.unflushed.push(event);
    const changes = event.kind === 'flush' ? this.unflushed.splice(0) : [event];
    const isInPlace = changes.every(
      ({ kind, at, bytes }) => kind !== 'truncate' && at + bytes.length <= this.durable.length,
    );
    if (isInPlace) for (const { at, bytes } of changes) this.durable.set(bytes, at);
    else this.durable = changed(this.durable, changes);
  }

  afterCut(path: string, random: SeededRandom): Buffer {
    if (this.unflushed.length === 0) return this.durable;
    return DATABASE_FILE.test(path) ? this.torn(random) : this.cutShort(random);
  }

  /** Each unflushed write is missing, is whole, lacks some sectors, or has ruined the block in which it begins. */
  private torn(random: SeededRandom): Buffer {
    const [keptShare, tornShare] = [random.pick([0, 0.5, 0.9, 1]), random.pick([0, 0.2, 1])];
    const kept = this.unflushed.filter(() => random.chance(keptShare));
    const image = Buffer.concat([this.durable], sizeWith(this.durable, kept));
    for (const { at, bytes } of kept) {
      const isTorn = random.chance(tornShare);
      for (let from = 0; from < bytes.length;) {
        const to = from + SECTOR_BYTES - ((at + from) % SECTOR_BYTES);
        if (!isTorn || random.chance(0.5)) image.set(bytes.subarray(from, to), at + from);
        from = to;
      }
      const block = at - (at % BLOCK_BYTES);
      if (isTorn && random.chance(0.5)) image.subarray(block, block + BLOCK_BYTES).fill(random.below(256));
    }
    return image.subarray(0, kept.findLast(({ kind }) => kind === 'truncate')?.at);
  }

  /** The file keeps nothing, a part or all of its new end. The rest is missing, or reads as zeros. */
  private cutShort(random: SeededRandom): Buffer {
    const { content } = this;
    const start = this.unflushed.reduce((least, { at }) => Math.min(least, at), content.length);
    const end = random.pick([start, start + random.below(content.length - start + 1), content.length]);
    return random.chance(0.5) ? content.subarray(0, end) : content.fill(0, end);
  }
}

type Entry = CachedFile | CachedFolder;

class CachedFolder {
  /** The entries that each name has had since the folder's last flush. The last one is current. */
  readonly names = new Map<string, (Entry | undefined)[]>();

  set(name: string, entry: Entry | undefined): void {
    this.names.set(name, [...(this.names.get(name) ?? [undefined]), entry]);
  }

  /** A folder gets no other event than a flush. */
  apply(): void {
    for (const entries of this.names.values()) entries.splice(0, entries.length - 1);
  }

  /** Yields each entry below this folder after its parent. `choose` picks one of those that a name has had. */
  *walk(
    path: string,
    choose: (entries: (Entry | undefined)[]) => Entry | undefined,
  ): Generator<[string, Entry]> {
    for (const [name, entries] of this.names) {
      const entry = choose(entries);
      if (entry !== undefined) yield [join(path, name), entry];
      if (entry instanceof CachedFolder) yield* entry.walk(join(path, name), choose);
    }
  }
}

export class CachedDisk {
  private readonly root = new CachedFolder();

  apply(event: DiskEvent): void {
    const { kind, file, bytes } = event;
    if (kind === 'start' || kind === 'puback' || kind === 'promise') return;
    if (kind === 'create') this.set(file, new CachedFile());
    else if (kind === 'mkdir') this.set(file, new CachedFolder());
    else if (kind === 'unlink') this.set(file, undefined);
    else if (kind === 'link' || kind === 'rename') this.set(file, this.find(bytes.toString()));
    else this.find(file)!.apply(event);
    if (kind === 'rename') this.set(bytes.toString(), undefined);
  }

  private find(path: string): Entry | undefined {
    if (path === '' || path === '.') return this.root;
    return (this.find(dirname(path)) as CachedFolder | undefined)?.names.get(basename(path))?.at(-1);
  }

  private set(path: string, entry: Entry | undefined): void {
    (this.find(dirname(path)) as CachedFolder).set(basename(path), entry);
  }

  /** Returns the chosen files as a running process sees them, or, with `random`, as a power cut may leave them. */
  files(isChosen: (path: string) => boolean, random?: SeededRandom): Map<string, Buffer> {
    const files = new Map<string, Buffer>();
    for (const [path, entry] of this.walk(random))
      if (entry instanceof CachedFile && isChosen(path))
        files.set(path, random ? entry.afterCut(path, random) : entry.content);
    return files;
  }

  writeAfterCut(folder: string, random: SeededRandom): void {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder);
    for (const [path, entry] of this.walk(random)) {
      if (entry instanceof CachedFolder) mkdirSync(join(folder, path));
      else writeFileSync(join(folder, path), entry.afterCut(path, random));
    }
  }

  private walk(random: SeededRandom | undefined): Generator<[string, Entry]> {
    return this.root.walk('', entries => entries.at(random ? random.below(entries.length) : -1));
  }
}
