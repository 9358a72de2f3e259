import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * Starts a reply with one result per requested item, in order: u8 STATUS, u32 n, n × u8. ROUTES_ADD and ROUTES_REMOVE
 * use it, with the results of ROUTE_RESULT (routes.ts).
 */
export function writeResultCount(writer: ByteWriter, status: number, count: number): void {
  writer.u8(status).u32(count);
}

export function writeResult(writer: ByteWriter, result: number): void {
  writer.u8(result);
}

/** Reads the number of results, which follows the status. */
export function readResultCount(reader: ByteReader): number {
  return reader.u32();
}

export function readResult(reader: ByteReader): number {
  return reader.u8();
}
