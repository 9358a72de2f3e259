import { mkdirSync } from 'node:fs';
import { FileJournal } from '../src/broker/records/io/journal.js';
import { prefixOf } from '../src/broker/records/records.js';
import { TENANT } from '../src/broker/records/tenants.js';
import { NO_SETTINGS } from '../src/broker/tenants/settings.js';

/** Quotas that no row reaches, so that only the cost of checking them is measured. */
const AMPLE_QUOTAS = {
  connectionsMax: 1e7,
  persistentSessionsMax: 1e7,
  subscriptionsMax: 1e8,
  queuedBytesMax: 1e12,
  retainedMessagesMax: 1e8,
  retainedBytesMax: 1e12,
  connectsPerSecondMax: 1e7,
  messagesInPerSecondMax: 1e9,
  bytesInPerSecondMax: 1e12,
  messagesOutPerSecondMax: 1e9,
  bytesOutPerSecondMax: 1e12,
};

/** Gives tenants all quotas, in the data directory of a node that has not started yet. */
export async function storeQuotas(dataDir: string, tenants: readonly string[]): Promise<void> {
  mkdirSync(dataDir);
  const journal = await FileJournal.open(dataDir);
  const save = (name: string) => {
    const record = { ...NO_SETTINGS, name, state: 'active', changedAtMs: 0, quotas: AMPLE_QUOTAS };
    return journal.save(prefixOf(TENANT) + name, { text: JSON.stringify(record), isLocal: true });
  };
  await Promise.all(tenants.map(save));
  await journal.close();
}
