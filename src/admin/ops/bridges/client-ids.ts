/**
 * Chooses the client id of each bridge whose settings name none, and stores it as a record. The other broker's session
 * belongs to that id, so it must outlast a change of the host name, and differ from the ids of other sites.
 *
 * The id is stored before the bridge first opens its local session. A session without a record is therefore that of a
 * bridge of an earlier release, which keeps the id without a random part that it has been using.
 */

import { CLIENT_ID } from '../../../broker/records/definitions.js';
import { type Records, RecordsError } from '../../../broker/records/records.js';
import type { Random } from '../../../common/base/env.js';
import { ClientsError } from '../../../common/clients/clients.js';

export interface ClientIdOptions {
  readonly records: Pick<Records, 'get' | 'getLatest' | 'update'>;
  readonly random: Pick<Random, 'u32'>;
  /** The name of the cluster, or of a standalone node. */
  readonly origin: string;
  /** Returns false if a random id could be forgotten, and undefined while the stored data is not served. */
  keepsRandomId(): boolean | undefined;
  /** @throws ClientsError. */
  hasSession(name: string, tenant: string): Promise<boolean>;
  /** Resolves when a failed attempt may be repeated. */
  pause(): Promise<void>;
  onChosen(): void;
}

/** With the default names, as in `default.cloud.k3x90a7q`, an id stays within the 23 bytes that every broker takes. */
const RANDOM_LENGTH = 8;

export class ClientIds {
  private readonly options: ClientIdOptions;
  private readonly choosing = new Set<string>();
  /** The ids without a random part that are not stored yet. A bridge must be able to empty a full disk. */
  private readonly unstored = new Map<string, string>();
  /** The reasons why the last attempts have failed, by the names of the bridges. */
  readonly problems = new Map<string, string>();

  constructor(options: ClientIdOptions) {
    this.options = options;
  }

  /** Returns the id of a bridge, or undefined while it is being chosen. Call it again until the id is stored. */
  of(name: string, tenant: string): string | undefined {
    const stored = this.options.records.get(CLIENT_ID, name);
    if (stored === undefined && !this.choosing.has(name)) void this.attempt(name, tenant);
    return stored ?? this.unstored.get(name);
  }

  private async attempt(name: string, tenant: string): Promise<void> {
    this.choosing.add(name);
    try {
      await this.choose(name, tenant);
      this.problems.delete(name);
    } catch (error) {
      if (!(error instanceof RecordsError || error instanceof ClientsError)) throw error;
      this.problems.set(name, error.message);
      await this.options.pause();
    }
    this.choosing.delete(name);
  }

  private async choose(name: string, tenant: string): Promise<void> {
    const { records, random, origin, keepsRandomId, hasSession, onChosen } = this.options;
    const mayBeRandom = keepsRandomId();
    if (mayBeRandom === undefined) return;
    const isNew = mayBeRandom && !(await hasSession(name, tenant));
    const digits = Array.from({ length: RANDOM_LENGTH }, () => (random.u32() % 36).toString(36));
    const chosen = isNew ? `${origin}.${name}.${digits.join('')}` : `${origin}.${name}`;
    // The session may be that of a bridge whose record has not reached this node's copy.
    if (!isNew && (await records.getLatest(CLIENT_ID, name)) === undefined) {
      this.unstored.set(name, chosen);
      onChosen();
    }
    await records.update(CLIENT_ID, name, present => present ?? chosen);
    onChosen();
  }
}
