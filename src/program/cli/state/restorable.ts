/** Checks without a node that records can be restored. */

import { clean } from '../../../admin/control/finding.js';
import { assert } from '../../../common/base/assert.js';
import { ByteReader } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { isObject } from '../../../common/base/json.js';
import { bodyId, isReference, splitBody } from '../../../common/contract/queue-entry.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import type { QueuedEntry } from '../../../storage/inbox/format/import-commands.js';
import { MAP_VALUE_BYTES_MAX, mapKeyError } from '../../../storage/kv/map/map-codec.js';
import { readChecked, recordName } from '../../../storage/store/transfer/record-check.js';
import { type Backup, checkBackup, FILE_RECORD, readJson } from './backup-file.js';
import { Contents } from './contents.js';
import type { Progress } from './progress.js';

/** An export refers only to the last 65,536 bodies that it has written (inbox/state/bodies.ts). */
const RECENT_BODIES = 65_536;

/** Checks the records of one stream, in their order. */
export class StreamCheck {
  private bodies = new Set<string>();
  private olderBodies = new Set<string>();

  /** Names a record that a restore would refuse, with the reason. Returns undefined for any other. */
  refusalOf(record: StateRecord): string | undefined {
    try {
      this.check(record);
      return undefined;
    } catch (error) {
      return `${clean(recordName(record))} (${clean((error as Error).message)})`;
    }
  }

  private check(record: StateRecord): void {
    const { kind, body } = record;
    if (kind === RECORD.ENTRY) readEntry(body);
    else if (kind === FILE_RECORD.RULES) assert(isObject(readJson(body)), 'the rules are not valid');
    else if (kind < FILE_RECORD.HEAD) {
      const checked = readChecked(record);
      if ('queue' in checked) this.checkBodies(checked.queue);
    }
  }

  /** A range would wait in vain for the body of a reference that precedes it. */
  private checkBodies(queue: readonly QueuedEntry[]): void {
    const added = new Set<string>();
    for (const { value } of queue) {
      if (!isReference(value)) continue;
      const [entry, body] = splitBody(value);
      const id = bodyId(entry);
      if (body.length > 0) added.add(id);
      assert(
        added.has(id) || this.bodies.has(id) || this.olderBodies.has(id),
        'a queued message lacks its body',
      );
    }
    if (this.bodies.size >= RECENT_BODIES) [this.olderBodies, this.bodies] = [this.bodies, new Set()];
    for (const id of added) this.bodies.add(id);
  }
}

/** Reads an entry of the map. Throws if the map would refuse it. */
export function readEntry(body: Uint8Array): { readonly key: string; readonly value: Uint8Array } {
  const reader = new ByteReader(body);
  const [key, value] = [reader.text(), reader.blob()];
  assert(mapKeyError(key) === undefined, 'the key is not valid');
  assert(value.length <= MAP_VALUE_BYTES_MAX, 'the value is too large');
  return { key, value };
}

/** Checks a file as `checkBackup` does, and each of its records. A refused record gives SHOAL_BACKUP_FILE with `remedy`. */
export async function checkRestorable(
  file: string,
  progress?: Progress,
  remedy = 'Nothing was changed. If a newer ShoalMQ made the backup, restore it with that release.',
): Promise<Backup & { readonly contents: Contents }> {
  const check = new StreamCheck();
  const contents = new Contents();
  const backup = await checkBackup(file, progress, record => {
    const refusal = check.refusalOf(record);
    if (refusal !== undefined)
      throw new ShoalError('SHOAL_BACKUP_FILE', `${file} cannot be restored because of ${refusal}`, {
        remedy,
      });
    contents.add(record);
  });
  return { ...backup, contents };
}
