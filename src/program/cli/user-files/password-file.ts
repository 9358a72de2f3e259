/** Reads a password file of mosquitto, VerneMQ or ShoalMQ, which has one `NAME:HASH` in each line. */

import { SCRAM_METHOD } from '../../../broker/auth/credentials.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { UNREADABLE, UNREADABLE_ERROR, writtenLines } from '../../../common/base/written-text.js';
import type { UserFile, UserRow } from './rows.js';

const LINE = new RegExp(`^(.*?):((?:\\$[a-z\\d]+|${SCRAM_METHOD})\\$\\S*)(?:\\s+#.*)?$`);

/** Returns undefined if the first entry is not of that form. */
export function readPasswordFile(text: string): UserFile | undefined {
  const lines = [...writtenLines(text)];
  if (!LINE.test(lines[0]?.line ?? '')) return undefined;
  const rows = lines.map(({ line, number }): UserRow => {
    const [, name = '', secret = ''] = LINE.exec(line) ?? [];
    const row = { place: `line ${number}`, name, secret, salt: NO_BYTES, tenant: '', isSuperuser: false };
    if (secret === '') return { ...row, fault: 'the line is not of the form NAME:HASH' };
    if (name.includes(UNREADABLE)) return { ...row, fault: `the name ${UNREADABLE_ERROR}` };
    if (!secret.startsWith(SCRAM_METHOD)) return row;
    return { ...row, leftOut: 'SCRAM keys need "shoalmq users set --scram"' };
  });
  return { rows, warnings: [] };
}
