/** The forms in which an HTTP sink sends a batch. */
import { isUtf8 } from 'node:buffer';
import type { BridgeSettings } from '../../../broker/config/bridges.js';
import type { SinkRecord } from '../../connector/sink-record.js';

interface BodyFormat {
  readonly contentType: string;
  encode(records: readonly SinkRecord[]): Buffer;
}

const NEWLINE = Buffer.from('\n');

export const BODY_FORMATS: Readonly<Record<BridgeSettings['format'], BodyFormat>> = {
  json: {
    contentType: 'application/json',
    encode: records => Buffer.from(JSON.stringify(records.map(asJson))),
  },
  ndjson: {
    contentType: 'application/x-ndjson',
    encode: records => Buffer.from(records.map(record => `${JSON.stringify(asJson(record))}\n`).join('')),
  },
  lines: {
    contentType: 'text/plain; charset=utf-8',
    encode: records =>
      Buffer.concat(
        records.flatMap(({ payload }) => (payload.at(-1) === NEWLINE[0] ? [payload] : [payload, NEWLINE])),
      ),
  },
};

function asJson(record: SinkRecord): object {
  const { id, tenant, topic, clientid, username, timestamp, qos, retain, properties } = record;
  const encoding = isUtf8(record.payload) ? 'plain' : 'base64';
  const payload = record.payload.toString(encoding === 'plain' ? 'utf8' : 'base64');
  return { id, tenant, topic, clientid, username, timestamp, qos, retain, properties, payload, encoding };
}
