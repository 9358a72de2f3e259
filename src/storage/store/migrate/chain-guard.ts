/**
 * A backup of releases 0.9.0 to 0.11.0 that has a stored chain begins with this record, an expired retained message. A restore
 * neither counts nor imports it.
 */
import { ByteWriter } from '../../../common/base/bytes.js';
import { writeConnectionStamp } from '../../../common/contract/fence.js';
import { Message, writeMessage } from '../../../common/contract/message.js';
import { SET_BY } from '../../../common/contract/retain.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';

export const CHAIN_GUARD: StateRecord = { kind: RECORD.RETAINED, body: guardBody() };

function guardBody(): Uint8Array {
  const message = new Message();
  message.topic = Buffer.from('$SYS/backup');
  message.payload = Buffer.from('This backup has stored chains, and needs release 0.8.0 or later.');
  message.expirySeconds = 0;
  const writer = new ByteWriter(128).text(DEFAULT_TENANT);
  writeMessage(writer, message);
  return writeConnectionStamp(writer, { connectedMs: 0, client: 0, nonce: 0 }).u8(SET_BY.CLIENT).copy();
}

export function isChainGuard({ kind, body }: StateRecord): boolean {
  return kind === CHAIN_GUARD.kind && Buffer.compare(body, CHAIN_GUARD.body) === 0;
}
