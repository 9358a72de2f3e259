import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Log } from '../../../common/base/env.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import type { Closable } from '../../../common/base/scope.js';

/**
 * Records the services for which this node has ever seen a range with data or with replicas. Each has an empty file in
 * the data directory, named after the service number in hexadecimal: `begun-6d` for the map.
 *
 * Bootstrap creates a first range when no visible store has one. After a power failure the stores that hold the data
 * may be the last to return, and the others would bootstrap an empty key space and report every key as absent. So a
 * node that has seen a key space waits for the stores that hold it, however long they take.
 *
 * If all of those stores and their disks are gone for good, the data is lost. An operator must confirm the loss with
 * `shoalmq kv recreate`.
 */
export class BootstrapMarker implements Closable {
  private readonly dataDir: string;
  private readonly log: Log;
  private readonly services = new Set<number>();
  private writing = Promise.resolve();

  /** The caller must hold the lock of the data directory. */
  constructor(dataDir: string, log: Log) {
    this.dataDir = dataDir;
    this.log = log;
    for (const name of readdirSync(dataDir)) {
      const digits = FILE.exec(name)?.[1];
      if (digits !== undefined) this.services.add(Number.parseInt(digits, 16));
    }
  }

  get all(): ReadonlySet<number> {
    return this.services;
  }

  /** Marks a service as bootstrapped. Returns false if it was marked already. */
  add(service: number): boolean {
    if (this.services.has(service)) return false;
    this.services.add(service);
    const file = join(this.dataDir, `begun-${service.toString(16).padStart(2, '0')}`);
    this.writing = this.writing
      .then(() => writeDurably(file, ''))
      .catch(error =>
        this.log.warn(
          { file, err: error },
          'cannot write the bootstrap marker; check the free space and permissions of the data directory',
        ),
      );
    return true;
  }

  /** Resolves when all markers are on the disk. */
  close(): Promise<void> {
    return this.writing;
  }
}

const FILE = /^begun-([0-9a-f]{2})$/;
