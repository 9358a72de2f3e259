/**
 * The names of the archive's folders and files. The name of a Parquet file has the dates of its oldest and its newest
 * message, so that a query opens only the files of its time range, and the archive needs no index. All other names in
 * a tenant's folder are *hidden*: they begin with an underscore, so that pandas and Spark skip them. The plain names of
 * earlier releases are read too.
 */
import { createHash } from 'node:crypto';

/** A log or a Parquet file. */
export interface ArchiveFile {
  /** The cluster time at which the log was begun. It orders the files of a tenant. */
  readonly serial: number;
  /** Eight random hexadecimal digits, which keep the names of different nodes apart. */
  readonly tag: string;
  readonly isLog: boolean;
  /** Applies only to a log. */
  isHidden?: boolean;
  firstMs: number;
  lastMs: number;
  bytes: number;
}

const LOG_NAME = /^_?(\d{1,15})-([\da-f]{8})\.log$/;
const PARQUET_NAME = /^(\d{8}T\d{6}\.\d{3}Z)_(\d{8}T\d{6}\.\d{3}Z)_(\d{1,15})-([\da-f]{8})\.parquet$/;
/** Windows reserves these names for devices. */
const DEVICE_NAME = /^(con|prn|aux|nul|com\d|lpt\d)$/;

/** Returns a name that is safe on every file system, also on one that ignores case. A plain name stays as it is. */
export function folderNameOf(tenant: string): string {
  if (/^[a-z\d][a-z\d_-]{0,63}$/.test(tenant) && !DEVICE_NAME.test(tenant)) return tenant;
  const hash = createHash('sha256').update(tenant).digest('hex').slice(0, 32);
  return `${tenant.slice(0, 32).replace(/[^A-Za-z\d]/g, '_')}+${hash}`;
}

export function hiddenIf(isHidden: boolean | undefined, name: string): string {
  return isHidden ? `_${name}` : name;
}

export function fileNameOf({ serial, tag, isLog, isHidden, firstMs, lastMs }: ArchiveFile): string {
  if (isLog) return hiddenIf(isHidden, `${serial}-${tag}.log`);
  const textOf = (ms: number) => new Date(ms).toISOString().replace(/[-:]/g, '');
  return `${textOf(firstMs)}_${textOf(lastMs)}_${serial}-${tag}.parquet`;
}

/** Returns undefined for a foreign name. The size, and the dates of a log, are left 0. */
export function parseFileName(name: string): ArchiveFile | undefined {
  const log = LOG_NAME.exec(name);
  const hidden = name.startsWith('_') && { isHidden: true };
  if (log !== null)
    return { serial: Number(log[1]), tag: log[2]!, isLog: true, ...hidden, firstMs: 0, lastMs: 0, bytes: 0 };
  const [, first, last, serial, tag] = PARQUET_NAME.exec(name) ?? [];
  if (tag === undefined) return undefined;
  const dateOf = (text: string) => Date.parse(text.replace(/^(....)(..)(..T..)(..)/, '$1-$2-$3:$4:'));
  const [firstMs, lastMs] = [dateOf(first!), dateOf(last!)];
  return firstMs <= lastMs
    ? { serial: Number(serial), tag, isLog: false, firstMs, lastMs, bytes: 0 }
    : undefined;
}
