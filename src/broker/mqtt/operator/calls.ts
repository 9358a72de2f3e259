import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { type Op, STATUS, type Status } from '../../../common/contract/contract.js';
import { callback } from '../peers/caller.js';
import type { Shard } from '../shard.js';

export const STORE_UNAVAILABLE = {
  kind: 'unavailable',
  message:
    'the store did not answer, because it has no majority, has no disk space or is restarting; try again',
} as const;

/** Sends a request to another thread. Resolves with what `read` finds in the reply, or with undefined if it failed. */
export function call<T>(
  shard: Shard,
  peer: number,
  op: Op,
  write: (frame: ByteWriter) => void,
  read: (body: ByteReader) => T,
): Promise<T | undefined> {
  return new Promise(resolve => {
    const onReply = (status: Status, body: ByteReader) =>
      resolve(status === STATUS.OK ? read(body) : undefined);
    write(
      shard.caller.begin(
        op,
        callback(onReply, () => resolve(undefined)),
      ),
    );
    shard.caller.send(peer);
    shard.turns.endTurn();
  });
}
