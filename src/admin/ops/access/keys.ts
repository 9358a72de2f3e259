import type { CopyState } from '../../../broker/records/lease.js';
import type { RecordKind, Records } from '../../../broker/records/records.js';
import { ShoalError } from '../../../common/base/errors.js';
import { writtenLines } from '../../../common/base/written-text.js';
import { type Caller, ROLES, type Role } from '../../control/route.js';
import { hashOf, newSecret } from './secrets.js';

export interface ApiKey {
  readonly name: string;
  readonly role: Role;
  readonly tenant?: string | undefined;
  /** The SHA-256 of the secret, in hexadecimal. */
  readonly secretHash: string;
  /** The keys of `admin.keysFile` lack these two fields. */
  readonly createdAtMs?: number;
  readonly createdBy?: string;
}

const KEY: RecordKind<ApiKey> = {
  name: 'key',
  read(json) {
    const key = json as ApiKey;
    const { name, role, tenant = '', secretHash } = key;
    const areTexts = [name, tenant, secretHash].every(field => typeof field === 'string');
    return areTexts && ROLES.includes(role) && /^[\da-f]{64}$/.test(secretHash) ? key : undefined;
  },
};

/** The API keys that a node accepts: those of its `admin.keysFile`, and those in the cluster's records. */
export class ApiKeys {
  /** The keys of `admin.keysFile` by name. They hide stored keys with the same names. */
  ofFile: ReadonlyMap<string, ApiKey> = new Map();
  private readonly records: Records;

  constructor(records: Records) {
    this.records = records;
  }

  get(name: string): ApiKey | undefined {
    return this.ofFile.get(name) ?? this.records.get(KEY, name);
  }

  /** Reads a stored key from the cluster instead of this node's copy. @throws RecordsError. */
  getLatest(name: string): Promise<ApiKey | undefined> {
    return this.records.getLatest(KEY, name);
  }

  /** The state of the node's copy of the stored keys. */
  get state(): CopyState {
    return this.records.authority.state;
  }

  stored(): readonly ApiKey[] {
    return [...this.records.list(KEY)];
  }

  /** Stores a new key, and resolves to its secret, or to undefined if the name is taken. @throws RecordsError. */
  async create(key: Omit<ApiKey, 'secretHash'>): Promise<string | undefined> {
    if (this.ofFile.has(key.name)) return undefined;
    const secret = newSecret();
    const created = { ...key, secretHash: hashOf(secret) };
    const previous = await this.records.update(KEY, key.name, present => present ?? created);
    return previous === undefined ? secret : undefined;
  }

  /** Deletes a stored key, and resolves to false if there was none. @throws RecordsError. */
  async delete(name: string): Promise<boolean> {
    return (await this.records.update(KEY, name, () => undefined)) !== undefined;
  }
}

export function callerOf({ name, role, tenant }: ApiKey): Caller {
  return { name, role, tenant };
}

/**
 * Parses lines of `KEY:SECRET[:ROLE[:TENANT]]`. As in EMQX, the default role is `administrator`.
 *
 * @throws ShoalError SHOAL_AUTH_FILE, which names the line but never its content.
 */
export function parseKeysFile(text: string, file: string): Map<string, ApiKey> {
  const keys = new Map<string, ApiKey>();
  for (const { line, number } of writtenLines(text)) {
    const error = (reason: string) => new ShoalError('SHOAL_AUTH_FILE', `${file}, line ${number}: ${reason}`);
    const fields = line.split(':').map(field => field.trim());
    const [name = '', secret = '', roleName = 'administrator', tenant] = fields;
    if (fields.length < 2 || fields.length > 4 || fields.includes(''))
      throw error('a line has to be KEY:SECRET:ROLE or KEY:SECRET:ROLE:TENANT');
    const role = ROLES.find(one => one === roleName);
    if (role === undefined) throw error(`the role has to be one of ${ROLES.join(', ')}`);
    if (keys.has(name)) throw error('an earlier line has the same key');
    keys.set(name, { name, role, tenant, secretHash: hashOf(secret) });
  }
  return keys;
}
