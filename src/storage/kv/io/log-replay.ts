import { NO_BYTES } from '../../../common/base/bytes.js';
import { FragmentJoiner, type LogContents, readLog } from '../engine/redo-record.js';
import type { WriteBuffer } from '../engine/write-buffer.js';
import type { Format } from './format.js';
import { logFileOf } from './redo-log.js';

/** Gives a replay the files of a log by their names. */
export interface LogSource {
  read(name: string): Buffer | undefined;
  damaged(name: string, damage: string): void;
}

/** Fills a buffer with the writes of the log that a format record names. Returns the contents of the newest file. */
export function replayLog(
  { logId, start, closed = [] }: Format,
  lastCommit: number,
  source: LogSource,
  buffer: WriteBuffer,
): LogContents {
  const joiner = new FragmentJoiner();
  const replay = (segment = 0, commit = lastCommit, position?: number, count?: number): LogContents => {
    const name = logFileOf(segment);
    const contents = readLog(source.read(name) ?? NO_BYTES, logId!, commit, position, count);
    if (contents.damage !== undefined) source.damaged(name, contents.damage);
    for (const record of contents.records) buffer.replay(joiner.add(record));
    return contents;
  };
  for (const { segment, commit, position, count } of closed) replay(segment, commit, position, count);
  return replay(start?.segment, start?.commit, start?.position);
}
