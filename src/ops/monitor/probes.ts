/** Reads the facts for the alarms from the operating system. A fact that cannot be read raises no alarm. */

import { X509Certificate } from 'node:crypto';
import { readFile, statfs } from 'node:fs/promises';
import { totalmem } from 'node:os';
import { anonymousBytes } from '../../base/io/resident-memory.js';
import type { Config } from '../../config/config.js';
import { isTls, listenersOf } from '../../config/listeners.js';
import { memoryBytesOf } from '../../config/memory.js';
import type { CertificateReading, DiskReading, MemoryReading } from './alarms.js';

export async function probeDisk(dataDir: string): Promise<Omit<DiskReading, 'isFull'> | undefined> {
  const disk = await statfs(dataDir).catch(() => undefined);
  return disk && { dataDir, freeBytes: disk.bavail * disk.bsize, totalBytes: disk.blocks * disk.bsize };
}

/** Compares the process's memory with the node's limit, or else with the memory of the machine. */
export function probeMemory({ node }: Config): MemoryReading {
  const limitBytes = Math.min(memoryBytesOf(node.memoryBytesMax), totalmem());
  return { thread: undefined, usedBytes: anonymousBytes(), limitBytes };
}

/** Reads the first certificate of each chain that the node presents. */
export async function probeCertificates({
  listeners,
  cluster,
  rpc,
  admin,
}: Config): Promise<CertificateReading[]> {
  const secure = listenersOf({ listeners }).filter(isTls);
  const files = {
    ...Object.fromEntries(secure.map(({ name, certFile }) => [`listeners.${name}.certFile`, certFile])),
    'cluster.tls.certFile': cluster.tls.certFile,
    'rpc.tls.certFile': rpc.tls.certFile,
    'admin.tls.certFile': admin.tls.certFile,
  };
  const readings = Object.entries(files).map(async ([key, file]) => {
    if (file === undefined) return [];
    try {
      const { validFrom, validTo } = new X509Certificate(await readFile(file));
      return [{ key, file, validFromMs: Date.parse(validFrom), validToMs: Date.parse(validTo) }];
    } catch {
      // The port that uses the file reports the fault.
      return [];
    }
  });
  return (await Promise.all(readings)).flat();
}
