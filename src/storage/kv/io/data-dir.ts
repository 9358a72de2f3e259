import { linkSync, readFileSync, readlinkSync, renameSync, statSync, unlinkSync, utimesSync } from 'node:fs';
import { stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Log } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { makeDirectoryDurably, writeDurablySync } from '../../../common/base/io/durable-file.js';
import { writePrivate } from '../../../common/base/io/private-file.js';
import { isOutOfSpace, isSystemError } from '../../../common/base/io/system-error.js';
import type { Closable } from '../../../common/base/scope.js';
import { diskOf, isOnNetwork, nameOfDisk } from './disk.js';
import { diskError } from './disk-error.js';
import { keepReserve, releaseReserve } from './disk-reserve.js';
import { readIfPresent } from './optional-files.js';
import { closeToOthers } from './permissions.js';

/**
 * The version of the data directory's layout. An older directory is migrated at the next start, and older releases
 * refuse it from then on. Since version 3, sessions and retained messages belong to the cluster
 * (node/migrate/v2-store.ts).
 */
export const STORAGE_VERSION = 3;
/** A directory with stored chains or the record of a stop may have this number, which means version 3. */
const MARKED_VERSION_3 = 1_003;
/** The name of the record of a stop (node/stop/stop-file.ts). */
export const STOP_FILE = 'stop';

/**
 * Creates a node's data directory, locks it for one process, and marks it with the version of its contents.
 *
 * The lock is a file that names its owner. Node.js has no flock, so the owner counts as alive if a process with the
 * same boot id, PID namespace, PID and start time exists. Where that cannot be checked, as from another container, a
 * heartbeat decides: the owner counts as dead once the file's time is `SILENCE_MS` old. Each change of that time writes to
 * the disk, so the owner sets it `LEASE_MS` ahead. Another process asks for a heartbeat by setting it back to the present,
 * which the owner notices within `HEARTBEAT_MS`.
 *
 * `tryLock` of fs-native-extensions cannot replace this. It has no binary for Alpine or 32-bit ARM, where no node could then
 * start, and a node of the previous release neither takes nor sees the kernel's lock.
 *
 * The file is created atomically as a hard link. A stale file is renamed and then verified, so two processes that start
 * together cannot both win.
 *
 * A full disk would prevent even the lock, so the directory keeps some space in reserve (disk-reserve.ts).
 *
 * The constructor throws SHOAL_DATA_DIR_LOCKED, SHOAL_STORAGE_VERSION, or an error of `diskError`.
 */
export class DataDir implements Closable {
  readonly path: string;
  private readonly lockPath: string;
  private readonly mark: string;
  private readonly heartbeat: NodeJS.Timeout;
  private closed = false;
  private isTouching = false;

  /** Opens the directory like the constructor, after {@link awaitHeartbeat}, and creates its reserve of space. */
  static async open(path: string, log: Log): Promise<DataDir> {
    await awaitHeartbeat(path, log);
    const directory = new DataDir(path);
    await keepReserve(path);
    return directory;
  }

  constructor(path: string) {
    this.path = path;
    this.lockPath = join(path, 'lock');
    this.mark = JSON.stringify(selfMark());
    try {
      makeDirectoryDurably(path, 0o777);
      refuseNetwork(path);
      closeToOthers(path);
      releaseReserve(path);
      this.lock();
    } catch (cause) {
      throw unusable(path, cause);
    }
    try {
      checkVersion(path);
    } catch (cause) {
      this.unlock();
      throw unusable(path, cause);
    }
    this.heartbeat = setInterval(() => void this.touch(), HEARTBEAT_MS);
    this.heartbeat.unref();
  }

  private lock(): void {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      if (this.tryLink()) return;
      const owner = readOrNothing(this.lockPath);
      if (owner === undefined) continue;
      if (isAlive(owner, this.lockPath)) throw lockedBy(this.path, owner);
      this.moveAside(owner);
    }
    throw new ShoalError(
      'SHOAL_DATA_DIR_LOCKED',
      `${this.path} could not be locked, because other processes keep taking the lock`,
    );
  }

  /** Creates the lock file atomically with its content, and returns false if it already exists. */
  private tryLink(): boolean {
    const own = `${this.lockPath}.${process.pid}`;
    writePrivate(own, this.mark);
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
      // Another process took the lock in the meantime, so put its file back.
      linkSync(aside, this.lockPath);
      unlinkSync(aside);
      throw lockedBy(this.path, moved);
    }
    unlinkSync(aside);
  }

  /** The calls are asynchronous, because a disk that hangs must not stop the main thread. */
  private async touch(): Promise<void> {
    if (this.isTouching) return;
    this.isTouching = true;
    try {
      const { mtimeMs } = await stat(this.lockPath);
      const until = new Date(Date.now() + LEASE_MS);
      if (mtimeMs < Date.now() + SILENCE_MS && !this.closed) await utimes(this.lockPath, until, until);
    } catch {
      // The directory is gone or read-only, which the databases will report.
    }
    this.isTouching = false;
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

/**
 * Waits for a lock that only its heartbeat can prove stale, such as that of a killed container. The wait ends at the
 * owner's next heartbeat, or after `SILENCE_MS` without one.
 */
export async function awaitHeartbeat(path: string, log?: Log): Promise<void> {
  const lockPath = join(path, 'lock');
  const owner = readOrNothing(lockPath);
  if (owner === undefined || checkableMark(owner) !== undefined || !hasHeartbeat(lockPath)) return;
  log?.info(
    { dataDir: path },
    'waiting up to ten seconds to see whether the owner of the data directory still runs',
  );
  const beatMs = heartbeatMs(lockPath);
  for (let waitedMs = 0; waitedMs <= SILENCE_MS; waitedMs += POLL_MS) {
    if (heartbeatMs(lockPath) !== beatMs || Date.now() - beatMs >= SILENCE_MS) break;
    await sleep(POLL_MS);
  }
}

/** Throws SHOAL_DATA_DIR_LOCKED if a running node uses the directory. It changes no file's contents. */
export function assertUnlocked(path: string): void {
  const lockPath = join(path, 'lock');
  const owner = readOrNothing(lockPath);
  if (owner !== undefined && isAlive(owner, lockPath)) throw lockedBy(path, owner);
}

function lockedBy(path: string, owner: string): ShoalError {
  const pid = parseMark(owner)?.pid ?? 'unknown';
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

function unusable(path: string, cause: unknown): ShoalError {
  if (cause instanceof ShoalError) return cause;
  if (isSystemError(cause, 'EIO')) return diskError(`cannot use ${path}`, cause);
  if (!isOutOfSpace(cause))
    return new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `cannot use ${path}: ${String(cause)}`, { cause });
  const message = `${nameOfDisk(path)} is full, and ${path} needs a few kilobytes to start`;
  return new ShoalError('SHOAL_STORAGE_FULL', message, { cause });
}

const HEARTBEAT_MS = 2000;
const SILENCE_MS = 10_000;
const LEASE_MS = 900_000;
const POLL_MS = 100;
const ATTEMPTS_MAX = 10;

interface Mark {
  readonly pid: number;
  /** The process's start time in clock ticks since boot, or '' if it cannot be read. */
  readonly startedAt: string;
  readonly bootId: string;
  readonly pidNamespace: string;
}

function selfMark(): Mark {
  return {
    pid: process.pid,
    startedAt: startOf(process.pid) ?? '',
    bootId: readBootId(),
    pidNamespace: pidNamespace(),
  };
}

/** Returns an id that changes with each boot of the machine, or '' if the system has none. */
export function readBootId(): string {
  return readOrNothing('/proc/sys/kernel/random/boot_id')?.trim() ?? '';
}

function pidNamespace(): string {
  try {
    return readlinkSync('/proc/self/ns/pid');
  } catch {
    return '';
  }
}

/**
 * Reads a process's start time, field 22 of /proc/pid/stat. The name before it ends at the last closing parenthesis.
 */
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

/** Returns the owner's mark if its process would be visible from this one. */
function checkableMark(owner: string): Mark | undefined {
  const mark = parseMark(owner);
  const { bootId, pidNamespace } = selfMark();
  const isVisible = mark?.startedAt !== '' && mark?.bootId === bootId && mark.pidNamespace === pidNamespace;
  return isVisible ? mark : undefined;
}

function isAlive(owner: string, lockPath: string): boolean {
  const mark = checkableMark(owner);
  return mark === undefined ? hasHeartbeat(lockPath) : startOf(mark.pid) === mark.startedAt;
}

function setHeartbeat(lockPath: string, atMs: number): void {
  try {
    utimesSync(lockPath, new Date(atMs), new Date(atMs));
  } catch {
    // The directory is gone or read-only, which the databases will report.
  }
}

/** Returns whether the owner may be alive, and asks it for a new heartbeat if the last one lies ahead. */
function hasHeartbeat(lockPath: string): boolean {
  if (heartbeatMs(lockPath) > Date.now()) setHeartbeat(lockPath, Date.now());
  return Date.now() - heartbeatMs(lockPath) < SILENCE_MS;
}

/** Returns the time of the last heartbeat, or 0 if there is no lock. */
function heartbeatMs(lockPath: string): number {
  try {
    return statSync(lockPath).mtimeMs;
  } catch {
    return 0;
  }
}

function checkVersion(path: string): void {
  try {
    if (versionOf(path) === STORAGE_VERSION) return;
  } catch (error) {
    // The file of another user is replaced. Each database has its own record of its format.
    if (!isSystemError((error as Error).cause ?? error, 'EACCES')) throw error;
  }
  // The version must be on the disk before any data that an older release cannot read.
  writeDurablySync(join(path, 'version'), `${STORAGE_VERSION}\n`);
}

/** Returns the storage version of a data directory, or undefined if no node has used it yet. */
export function versionOf(path: string): number | undefined {
  const file = join(path, 'version');
  const found = readIfPresent(file)?.toString();
  if (found === undefined) return undefined;
  const version = Number(found);
  if (version === MARKED_VERSION_3) return 3;
  if (!Number.isSafeInteger(version) || version < 1)
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', `${file} does not hold a version`);
  if (version > STORAGE_VERSION)
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `${path} has version ${version}, but this release supports only up to ${STORAGE_VERSION}`,
    );
  return version;
}
