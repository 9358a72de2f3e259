import { stat } from 'node:fs/promises';
import type { Log } from '../env.js';
import { ShoalError } from '../errors.js';
import type { Closable, Scope } from '../scope.js';
import { UNREAD_REMEDY } from '../written-text.js';
import { accessFile, hungFiles } from './file-access.js';
import { readWritten } from './written-file.js';

const FILE_BYTES_MAX = 256 * 1024 * 1024;

type Apply = (text: string) => Promise<void> | void;

/** Reads a file, and passes its text to `apply` now and after each change. */
export type Watch = (path: string, apply: (text: string) => void) => Promise<void>;

/** The state of a watched file in one thread. */
export interface FileState {
  readonly file: string;
  /** The {@link fileVersion} of the content in force. */
  readonly version: string;
  /** The reason why the present content is not in force. */
  readonly fault: string | undefined;
}

/** Returns a state for each file that this thread cannot check, because its file system does not respond. */
export function hungFileStates(): FileState[] {
  return hungFiles().map(file => ({
    file,
    version: UNREADABLE,
    fault: `${file}: its file system does not respond`,
  }));
}

/**
 * A file that may change while it is in use. It is polled every `pollMs`. New content replaces the old only if it parses, so
 * a half-edited file locks no user out. A file that is rewritten in place must also have stayed the same for half that
 * time, because its first lines alone parse too. Unlike change notifications, polling works on every file system and with
 * every way of replacing a file.
 */
export class WatchedFile implements Closable {
  /** If this is set, a deleted file does not stay in force, and this is called instead. */
  onDeleted: (() => void) | undefined;
  private readonly path: string;
  private readonly apply: Apply;
  private readonly log: Log;
  private timer: NodeJS.Timeout | undefined;
  private seen: string;
  private applied: string;
  private fault: string | undefined;
  /** The files that `apply` reads, which include this one. */
  private group: readonly WatchedFile[] = [this];
  private polling: Promise<void> | undefined;
  private isSettling = false;
  private isClosed = false;

  private constructor(path: string, seen: string, apply: Apply, log: Log) {
    this.path = path;
    this.seen = seen;
    this.applied = seen;
    this.apply = apply;
    this.log = log;
  }

  /**
   * Reads the file and hands its text to `apply`, again after each change.
   *
   * @throws ShoalError SHOAL_AUTH_FILE when it cannot be read, and whatever `apply` throws.
   */
  static async open(path: string, apply: Apply, log: Log, pollMs = 2000): Promise<WatchedFile> {
    let text: string;
    let seen: string;
    try {
      seen = await fileVersion(path);
      text = await readWritten(path, FILE_BYTES_MAX);
    } catch (cause) {
      const reason = cause instanceof Error ? cause.message : String(cause);
      throw new ShoalError('SHOAL_AUTH_FILE', `cannot read ${path}: ${reason}`, {
        cause,
        remedy: UNREAD_REMEDY,
      });
    }
    await apply(text);
    const file = new WatchedFile(path, seen, apply, log);
    file.timer = setInterval(() => void file.pollIfSettled(pollMs / 2), pollMs);
    file.timer.unref();
    return file;
  }

  /** Watches files that `apply` reads together, such as a certificate and its key, until `scope` closes. */
  static async openGroup(
    paths: readonly (string | undefined)[],
    apply: () => Promise<void>,
    log: Log,
    scope: Scope,
  ): Promise<WatchedFile[]> {
    const group: WatchedFile[] = [];
    for (const path of paths)
      if (path !== undefined) group.push(scope.own(await WatchedFile.open(path, apply, log)));
    for (const file of group) file.group = group;
    return group;
  }

  get state(): FileState {
    return { file: this.path, version: this.applied, fault: this.fault };
  }

  /** Checks the file for changes now, without waiting for the next poll. */
  poll(): Promise<void> {
    this.polling ??= this.reread().finally(() => {
      this.polling = undefined;
    });
    return this.polling;
  }

  private async pollIfSettled(settleMs: number): Promise<void> {
    if (this.isSettling) return;
    this.isSettling = true;
    const version = () => fileVersion(this.path).catch(() => UNREADABLE);
    const first = await version();
    const isRewritten = first !== this.seen && inodeOf(first) === inodeOf(this.seen);
    if (isRewritten) await new Promise(resolve => setTimeout(resolve, settleMs).unref());
    const isSettled = !isRewritten || first === (await version());
    this.isSettling = false;
    if (isSettled && !this.isClosed) await this.poll();
  }

  private async reread(): Promise<void> {
    try {
      const now = await fileVersion(this.path);
      if (now === this.seen) return;
      const { seen } = this;
      this.seen = now;
      const text = await readWritten(this.path, FILE_BYTES_MAX);
      const after = await fileVersion(this.path);
      if (after !== now && inodeOf(after) === inodeOf(now)) this.seen = seen;
      if (this.isClosed || this.seen !== now) return;
      await this.apply(text);
      for (const file of this.group) {
        file.applied = file.seen;
        file.fault = undefined;
      }
      this.log.info({ file: this.path }, 'reread a changed file');
    } catch (error) {
      if (this.isClosed) return;
      if (this.onDeleted !== undefined && (error as NodeJS.ErrnoException).code === 'ENOENT') {
        if (this.seen !== DELETED) this.onDeleted();
        this.seen = DELETED;
        this.fault = undefined;
        return;
      }
      const reason = error instanceof Error ? error.message : String(error);
      this.fault = reason.includes(this.path) ? reason : `${this.path}: ${reason}`;
      if (this.seen === UNREADABLE && !(error instanceof ShoalError)) return;
      if (!(error instanceof ShoalError)) this.seen = UNREADABLE;
      this.log.error(
        { file: this.path, reason },
        'a changed file cannot be used; what it said before stays in force',
      );
    }
  }

  /** Does not wait for a poll, which may hang on its file system. */
  close(): void {
    clearInterval(this.timer);
    this.isClosed = true;
  }
}

/** Stands for "the last attempt failed", so that the failure is logged once and the next success is noticed. */
const UNREADABLE = '';
const DELETED = 'deleted';

/** Returns a text that changes when the file is written or replaced. */
export async function fileVersion(path: string): Promise<string> {
  const { mtimeNs, size, ino } = await accessFile(path, () => stat(path, { bigint: true }));
  return `${mtimeNs}:${size}:${ino}`;
}

function inodeOf(version: string): string | undefined {
  return version.split(':')[2];
}
