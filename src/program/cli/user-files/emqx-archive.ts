/** Reads the users of the built-in database from the archive that `emqx ctl data export` writes since EMQX 5.1. */
import { basename } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { parseTar } from 'nanotar';
import { list } from '../../../admin/control/finding.js';
import type { Scheme } from '../../../broker/auth/foreign-hashes.js';
import { bufferOf, NO_BYTES } from '../../../common/base/bytes.js';
import { mnesiaRecords, type Term } from './mnesia-backup.js';
import { RULES_LEFT_OUT, type UserFile, type UserRow } from './rows.js';

const UNPACKED_BYTES_MAX = 2 ** 30;
const TAR_END = Buffer.alloc(512);
/** The key of the first table is `{Group, Name}`, and that of the second `{Namespace, Group, Name}`. */
const TABLES = ['emqx_authn_mnesia', 'emqx_authn_mnesia_ns'];
/** The users of other groups may use only one listener or gateway, so an import would widen their access. */
const GLOBAL_GROUP = 'mqtt:global';

/** The other tables that decide on access. They hold terms that the reader does not know, so their rows are not counted. */
const OTHER_TABLES = new Map([
  ['emqx_acl', RULES_LEFT_OUT],
  [
    'emqx_authn_scram_mnesia',
    'SCRAM users, if there are any, are not imported: add them with "shoalmq users set --scram".',
  ],
  ['emqx_banned', 'Bans, if there are any, are not imported: see "shoalmq ban --help".'],
  ['emqx_psk', 'Pre-shared keys, if there are any, are not imported: give their listener a pskFile.'],
]);

/** Throws if the archive is damaged, or if its users could not log in here. */
export function readEmqxArchive(archive: Buffer): UserFile {
  const rows: UserRow[] = [];
  const otherGroups = new Set<string>();
  const warnings: string[] = [];
  let settings = '';
  const tar = gunzipSync(archive, { maxOutputLength: UNPACKED_BYTES_MAX });
  // The parser would return the first files of an archive whose end is missing.
  if (!tar.subarray(-TAR_END.length).equals(TAR_END)) throw new Error('it is no whole tar archive');
  // The parser reads a whole ArrayBuffer, of which a Buffer may be only a part.
  for (const { name: path, data = NO_BYTES } of parseTar(new Uint8Array(tar))) {
    const [file, bytes] = [basename(path), bufferOf(data)];
    if (file === 'cluster.hocon') settings += `${bytes}\n`;
    if (OTHER_TABLES.has(file)) warnings.push(OTHER_TABLES.get(file)!);
    if (!TABLES.includes(file)) continue;
    for (const [key, hash, salt, isSuperuser] of mnesiaRecords(bytes, file)) {
      const [name = '', group = '', tenant = ''] = (key as Term[]).map(String).reverse();
      const row = { place: `user ${JSON.stringify(name)}`, name, tenant, secret: String(hash) };
      if (group !== GLOBAL_GROUP) otherGroups.add(group);
      else rows.push({ ...row, salt: salt as Buffer, isSuperuser: isSuperuser === 'true' });
    }
  }
  if (otherGroups.size > 0)
    warnings.push(`The users of single listeners and gateways are left out: ${list([...otherGroups])}.`);
  return { rows, scheme: schemeOf(settings), warnings };
}

/** Finds the algorithm in the HOCON that EMQX has printed. It is absent if the operator has set it in `emqx.conf`. */
function schemeOf(settings: string): Scheme | undefined {
  const [chain = ''] = /^authentication = \[$.*?^\]/ms.exec(settings) ?? [];
  const link = chain
    .split(/^ {2}\{/m)
    .find(one => /built_in_database/.test(one) && /password_based/.test(one));
  const setting = (key: string) => new RegExp(`\\b${key}"? = "?(\\w+)`).exec(link ?? '')?.[1];
  if (setting('user_id_type') === 'clientid')
    throw new Error('its users log in by client id, and stored users log in by user name');
  const name = setting('name');
  if (name === undefined) return undefined;
  if (name !== 'pbkdf2') return { hash: name, salt: setting('salt_position') ?? 'prefix' };
  return { hash: `pbkdf2-${setting('mac_fun')}`, iterations: Number(setting('iterations')) };
}
