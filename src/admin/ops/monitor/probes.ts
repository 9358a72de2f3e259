/** Reads the facts for the alarms from the operating system. A fact that cannot be read raises no alarm. */

import { access, constants, statfs } from 'node:fs/promises';
import type { Config } from '../../../broker/config/config.js';
import { isTls, listenersOf } from '../../../broker/config/listeners.js';
import { presentMemoryBytesOf } from '../../../broker/config/memory.js';
import { type Lifetime, latestOfEach, lifetimesIn } from '../../../broker/transport/io/tls/tls-lifetimes.js';
import { spaceOf } from '../../../common/base/io/disk-space.js';
import { anonymousBytes } from '../../../common/base/io/resident-memory.js';
import { isSystemError } from '../../../common/base/io/system-error.js';
import { type FileState, fileVersion } from '../../../common/base/io/watched-file.js';
import { readPem } from '../../../common/base/io/written-file.js';
import { writtenPem } from '../../../common/base/written-text.js';
import type { DiskReading, MemoryReading } from './alarms.js';
import type { CertificateReading } from './certificate-alarm.js';

/**
 * A bridge's file with at least this many authorities is a system bundle, in which some unused ones are always about to
 * expire.
 */
const BUNDLE_AUTHORITIES_MIN = 10;

export async function probeDisk(dataDir: string): Promise<Omit<DiskReading, 'isFull'> | undefined> {
  const disk = await statfs(dataDir).catch(() => undefined);
  const isReadOnly = await access(dataDir, constants.W_OK).then(
    () => false,
    error => isSystemError(error, 'EROFS', 'EPERM', 'EACCES'),
  );
  return disk && { dataDir, ...spaceOf(disk), isReadOnly };
}

/** Compares the process's memory with the node's limit, or else with the memory of the machine. */
export function probeMemory({ node }: Config): MemoryReading {
  const limitBytes = presentMemoryBytesOf(node.memoryBytesMax);
  return { thread: undefined, usedBytes: anonymousBytes(), limitBytes };
}

/** `own` is a chain that the node presents. `clients` and `servers` are the authorities by which it checks the other side. */
type FileRole = 'own' | 'clients' | 'servers' | 'lists';

/** Reads the certificates and revocation lists on which TLS connections depend. Of a watched file, the content in force counts. */
export async function probeCertificates(
  config: Config,
  watched: readonly FileState[] = [],
): Promise<CertificateReading[]> {
  const readings = tlsFilesOf(config).map(async ([key, file, role]) => {
    if (file === undefined) return [];
    const inForce = watched.filter(state => state.file === file);
    // The alarm `files` reports an unreadable file, whose last content stays in force.
    await parseIfInForce(file, inForce).catch(() => undefined);
    return readingsOf(key, file, role, parsed.get(file)?.lifetimes ?? []);
  });
  const pasted = Object.entries(config.bridges).flatMap(([name, { certPem = '', caPem = '' }]) => [
    ...readingsOf(`bridges.${name}.certPem`, 'the settings', 'own', pastedLifetimes(certPem)),
    ...readingsOf(`bridges.${name}.caPem`, 'the settings', 'servers', pastedLifetimes(caPem)),
  ]);
  return [...(await Promise.all(readings)).flat(), ...pasted];
}

function pastedLifetimes(text: string): readonly Lifetime[] {
  try {
    return lifetimesIn(String(writtenPem(Buffer.from(text))));
  } catch {
    // The bridge itself reports a text that it cannot use.
    return [];
  }
}

function readingsOf(
  key: string,
  file: string,
  role: FileRole,
  lifetimes: readonly Lifetime[],
): CertificateReading[] {
  return decisive(lifetimes, role).map(({ kind, name, validFromMs, validToMs }, at): CertificateReading => {
    const isOwn = role === 'own' && at === 0;
    const part = kind === 'list' ? 'list' : isOwn ? 'own' : 'authority';
    return { key, file, part, name, validFromMs, validToMs };
  });
}

/** A file is parsed only when it has changed, because a bundle or a long list takes many milliseconds. */
const parsed = new Map<string, { readonly version: string; readonly lifetimes: readonly Lifetime[] }>();

async function parseIfInForce(file: string, inForce: readonly FileState[]): Promise<void> {
  const version = await fileVersion(file);
  if (parsed.get(file)?.version === version || inForce.some(state => state.version !== version)) return;
  parsed.set(file, { version, lifetimes: lifetimesIn(String(await readPem(file))) });
}

function tlsFilesOf({ listeners, cluster, rpc, admin, bridges }: Config) {
  const files: [key: string, file: string | undefined, role: FileRole][] = [];
  for (const { name, certFile, caFile, crlFile, clientCertificate } of listenersOf({ listeners }).filter(
    isTls,
  )) {
    files.push(
      [`listeners.${name}.certFile`, certFile, 'own'],
      [`listeners.${name}.crlFile`, crlFile, 'lists'],
    );
    if (clientCertificate !== 'off') files.push([`listeners.${name}.caFile`, caFile, 'clients']);
  }
  for (const [name, { tls }] of Object.entries({ cluster, rpc }))
    files.push([`${name}.tls.certFile`, tls.certFile, 'own'], [`${name}.tls.caFile`, tls.caFile, 'clients']);
  files.push(['admin.tls.certFile', admin.tls.certFile, 'own']);
  for (const [name, { certFile, caFile }] of Object.entries(bridges))
    files.push([`bridges.${name}.certFile`, certFile, 'own'], [`bridges.${name}.caFile`, caFile, 'servers']);
  return files;
}

/** Returns the entries of a file whose end would stop connections. */
function decisive(lifetimes: readonly Lifetime[], role: FileRole): Lifetime[] {
  const entries = lifetimes.filter(({ kind }) => (kind === 'list') === (role === 'lists'));
  if (role === 'servers' && entries.length >= BUNDLE_AUTHORITIES_MIN) return [];
  return role === 'own' ? entries : latestOfEach(entries);
}
