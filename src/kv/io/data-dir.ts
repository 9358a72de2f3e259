import {
  closeSync,
  existsSync,
  fsyncSync,
  linkSync,
  mkdirSync,
  openSync,
  readFileSync,
  readlinkSync,
  renameSync,
  statSync,
  unlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { ShoalError } from '../../base/errors.js';
import type { Closable } from '../../base/scope.js';
import { diskOf, isOnNetwork, keepReserve, nameOfDisk, releaseReserve } from './disk.js';

/**
 * Raised when what is stored changes its place or shape; an older one is taken over at the next start, and refused by the
 * older program from then on. 3: sessions and retained messages are those of the cluster (node/migrate/v2-store.ts).
 */
export const STORAGE_VERSION = 3;

/**
 * The data directory of a node: made, locked for one process, and marked with the version of what is in it.
 *
 * The lock is a file that names its holder. Node has no flock, so whether a holder still lives is told by its
 * process: same machine start, same process namespace, and a process of that number that began at that time.
 * Where that cannot be seen (another container, a network file system), by a heartbeat: the holder touches the
 * file every `HEARTBEAT_MS`, and is taken for dead after `SILENCE_MS`. The file appears whole (a hard link), and
 * a stale one is moved aside by a rename whose result is looked at, so two that start at once do not both win.
 *
 * On a full disk nothing could even be locked, so the directory keeps some room in reserve (disk.ts).
 *
 * Throws SHOAL_DATA_DIR_UNUSABLE, SHOAL_DATA_DIR_LOCKED, SHOAL_STORAGE_FULL, SHOAL_STORAGE_VERSION.
 */
export class DataDir implements Closable {
  readonly path: string;
  private readonly lockPath: string;
  private readonly mark: string;
  private readonly heartbeat: NodeJS.Timeout;
  private closed = false;

  constructor(path: string) {
    this.path = path;
    this.lockPath = join(path, 'lock');
    this.mark = JSON.stringify(selfMark());
    try {
      makeDirectory(path);
      refuseNetwork(path);
      releaseReserve(path);
      this.lock();
    } catch (cause) {
      if (cause instanceof ShoalError) throw cause;
      throw unusable(path, cause as NodeJS.ErrnoException);
    }
    try {
      checkVersion(path);
      keepReserve(path);
    } catch (error) {
      this.unlock();
      throw error;
    }
    this.heartbeat = setInterval(() => this.touch(), HEARTBEAT_MS);
    this.heartbeat.unref();
  }

  private lock(): void {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      if (this.tryLink()) return;
      const holder = readOrNothing(this.lockPath);
      if (holder === undefined) continue;
      if (isAlive(holder, this.lockPath)) throw lockedBy(this.path, holder);
      this.moveAside(holder);
    }
    throw new ShoalError('SHOAL_DATA_DIR_LOCKED', `${this.path} is being locked by others all the time`);
  }

  /** Makes the lock file appear with its content, or not at all. */
  private tryLink(): boolean {
    const own = `${this.lockPath}.${process.pid}`;
    writeFileSync(own, this.mark);
    try {
      linkSync(own, this.lockPath);
      return true;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false;
      throw error;
    } finally {
      unlinkSync(own);
    }
  }

  private moveAside(stale: string): void {
    const aside = `${this.lockPath}.stale.${process.pid}`;
    try {
      renameSync(this.lockPath, aside);
    } catch {
      return; // another process was quicker
    }
    const moved = readOrNothing(aside);
    if (moved !== stale && moved !== undefined) {
      // It was the lock of somebody who was quicker: back with it.
      linkSync(aside, this.lockPath);
      unlinkSync(aside);
      throw lockedBy(this.path, moved);
    }
    unlinkSync(aside);
  }

  private touch(): void {
    try {
      const now = new Date();
      utimesSync(this.lockPath, now, now);
    } catch {
      // The directory is gone or read-only; the databases will say so.
    }
  }

  private unlock(): void {
    if (readOrNothing(this.lockPath) === this.mark) unlinkSync(this.lockPath);
  }

  close(): void {
    if (this.closed) return;
    this.closed = true;
    clearInterval(this.heartbeat);
    this.unlock();
  }
}

/** Throws SHOAL_DATA_DIR_LOCKED where a node runs on the directory, and changes nothing in it. */
export function assertUnlocked(path: string): void {
  const lockPath = join(path, 'lock');
  const holder = readOrNothing(lockPath);
  if (holder !== undefined && isAlive(holder, lockPath)) throw lockedBy(path, holder);
}

function lockedBy(path: string, holder: string): ShoalError {
  const pid = parseMark(holder)?.pid ?? 'unknown';
  return new ShoalError('SHOAL_DATA_DIR_LOCKED', `${path} is in use by process ${pid}`);
}

function refuseNetwork(path: string): void {
  const disk = diskOf(path);
  if (disk === undefined || !isOnNetwork(disk)) return;
  const message = `${path} is on a network file system (${disk.type}, ${disk.device}), which damages databases that are mapped into memory`;
  throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', message, {
    remedy: 'Put node.dataDir on a disk of this machine, or on a block device that only it has attached.',
  });
}

function unusable(path: string, cause: NodeJS.ErrnoException): ShoalError {
  if (cause.code !== 'ENOSPC' && cause.code !== 'EDQUOT')
    return new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `cannot use ${path}: ${String(cause)}`, { cause });
  const message = `${nameOfDisk(path)} is full, and ${path} needs a few kilobytes to start`;
  return new ShoalError('SHOAL_STORAGE_FULL', message, { cause });
}

/** With its parents. Node's own `recursive` never ends where a directory says ENOENT to a new entry, as /proc does. */
function makeDirectory(path: string): void {
  try {
    mkdirSync(path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'EEXIST') return;
    if (code !== 'ENOENT' || existsSync(dirname(path))) throw error;
    makeDirectory(dirname(path));
    makeDirectory(path);
  }
}

const HEARTBEAT_MS = 2000;
const SILENCE_MS = 10_000;
const ATTEMPTS_MAX = 10;

interface Mark {
  readonly pid: number;
  /** Clock ticks from the machine's start to the process's; '' where it cannot be read. */
  readonly startedAt: string;
  readonly bootId: string;
  readonly pidNamespace: string;
}

function selfMark(): Mark {
  return {
    pid: process.pid,
    startedAt: startOf(process.pid) ?? '',
    bootId: readOrNothing('/proc/sys/kernel/random/boot_id')?.trim() ?? '',
    pidNamespace: pidNamespace(),
  };
}

function pidNamespace(): string {
  try {
    return readlinkSync('/proc/self/ns/pid');
  } catch {
    return '';
  }
}

/** Field 22 of /proc/pid/stat; the name before it may hold anything but its closing parenthesis is the last. */
function startOf(pid: number): string | undefined {
  const stat = readOrNothing(`/proc/${pid}/stat`);
  return stat?.slice(stat.lastIndexOf(')') + 2).split(' ')[19];
}

function readOrNothing(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}

function parseMark(text: string): Mark | undefined {
  try {
    const mark = JSON.parse(text) as Mark;
    return typeof mark.pid === 'number' ? mark : undefined;
  } catch {
    return undefined;
  }
}

function isAlive(holder: string, lockPath: string): boolean {
  const mark = parseMark(holder);
  const self = selfMark();
  if (
    mark === undefined ||
    mark.startedAt === '' ||
    mark.bootId !== self.bootId ||
    mark.pidNamespace !== self.pidNamespace
  )
    return isHeard(lockPath);
  return startOf(mark.pid) === mark.startedAt;
}

function isHeard(lockPath: string): boolean {
  try {
    return Date.now() - statSync(lockPath).mtimeMs < SILENCE_MS;
  } catch {
    return false;
  }
}

function checkVersion(path: string): void {
  const file = join(path, 'version');
  if ((versionOf(path) ?? 0) < STORAGE_VERSION) mark(file);
}

/** Of what is stored there; undefined for a directory that no node has begun. */
export function versionOf(path: string): number | undefined {
  const file = join(path, 'version');
  const found = readOrNothing(file);
  if (found === undefined) return undefined;
  const version = Number(found);
  if (!Number.isSafeInteger(version) || version < 1)
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${file} does not hold a version`);
  if (version > STORAGE_VERSION)
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `${path} has version ${version}, this is ${STORAGE_VERSION}`,
    );
  return version;
}

/** From here on an older program refuses it: on disk before anything is written that it could not read. */
function mark(file: string): void {
  writeFileSync(`${file}.new`, `${STORAGE_VERSION}\n`, { flush: true });
  renameSync(`${file}.new`, file);
  const directory = openSync(dirname(file), 'r');
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}
