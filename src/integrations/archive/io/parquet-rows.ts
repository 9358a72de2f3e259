/** The columns of the archive's Parquet files, and the dashboard's export in that format. This file also runs in a browser. */
import { ByteWriter, ParquetWriter, type SchemaElement } from 'hyparquet-writer';
import type { ArchivedMessage } from '../archive.js';
import type { FileEncoder } from '../export.js';

export const textColumn = (name: string, repetition_type: 'REQUIRED' | 'OPTIONAL'): SchemaElement => ({
  name,
  type: 'BYTE_ARRAY',
  converted_type: 'UTF8',
  repetition_type,
});

const COLUMNS: readonly SchemaElement[] = [
  // Spark refuses a file that has the logical type UUID.
  { name: 'id', type: 'FIXED_LEN_BYTE_ARRAY', type_length: 16, repetition_type: 'REQUIRED' },
  textColumn('tenant', 'REQUIRED'),
  textColumn('topic', 'REQUIRED'),
  textColumn('clientid', 'OPTIONAL'),
  textColumn('username', 'OPTIONAL'),
  {
    name: 'timestamp',
    type: 'INT64',
    converted_type: 'TIMESTAMP_MILLIS',
    logical_type: { type: 'TIMESTAMP', isAdjustedToUTC: true, unit: 'MILLIS' },
    repetition_type: 'REQUIRED',
  },
  { name: 'qos', type: 'INT32', repetition_type: 'REQUIRED' },
  { name: 'retain', type: 'BOOLEAN', repetition_type: 'REQUIRED' },
  textColumn('properties', 'REQUIRED'),
  { name: 'payload', type: 'BYTE_ARRAY', repetition_type: 'REQUIRED' },
  textColumn('kind', 'OPTIONAL'),
];

export const SCHEMA: SchemaElement[] = [{ name: 'root', num_children: COLUMNS.length }, ...COLUMNS];

/** Each page of messages becomes a row group. */
export function parquetEncoderOf(tenant: string): FileEncoder {
  const output = new ByteWriter();
  const writer = new ParquetWriter({ writer: output, schema: SCHEMA, statistics: false });
  const take = () => {
    const bytes = output.getBytes().slice();
    output.index = 0;
    return bytes;
  };
  const rowOf = (message: ArchivedMessage): Record<string, unknown> => ({
    ...message,
    id: Uint8Array.fromHex(message.id.replaceAll('-', '')),
    tenant,
    timestamp: BigInt(message.timestamp),
    properties: JSON.stringify(message.properties),
    payload: Uint8Array.fromBase64(message.payloadBase64),
  });
  return {
    async add(messages) {
      const rows = messages.map(rowOf);
      const columnData = COLUMNS.map(({ name }) => ({ name, data: rows.map(row => row[name] ?? null) }));
      if (rows.length > 0) await writer.write({ columnData, rowGroupSize: rows.length });
      return take();
    },
    async end() {
      await writer.finish();
      return take();
    },
  };
}
