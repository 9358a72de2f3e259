/** The records of devices, which nodes store and whose rows they exchange. */
import { ByteWriter } from '../../src/common/base/bytes.js';
import {
  clientOfKey,
  deviceKey,
  OUTCOME,
  type PastConnection,
  readConnections,
  readRow,
  readSummary,
  STANDING,
  type Summary,
  writeConnection,
  writeRow,
} from '../../src/common/clients/device-record.js';
import type { ClientKey } from '../../src/common/clients/scan.js';
import { Golden } from '../support/golden/golden.js';
import { NOW_MS } from '../support/golden/values.js';

const golden = new Golden('devices');

const ENDS = [
  ['client', 0, 'the client sent DISCONNECT'],
  ['network', undefined, 'the client closed its socket without a DISCONNECT'],
  ['network', undefined, 'the socket failed with ECONNRESET'],
  ['server', 0x8d, 'no packet arrived within one and a half times the keep-alive'],
  ['takeover', 0x8e, 'another connection has this client identifier'],
  ['server', 0x8b, 'the server shuts down'],
  ['server', 0x9c, 'another node is to serve this client'],
  ['server', 0x98, 'a rare reason'],
] as const;

golden.codes("outcome of a device's connection", OUTCOME);
golden.codes('standing of a device', STANDING);

golden.format<{ client: ClientKey; summary: Summary; connections: PastConnection[] }>(
  'record of a device',
  {
    write({ client, summary, connections }) {
      const writer = writeRow(new ByteWriter(), deviceKey(client), summary);
      for (const connection of connections) writeConnection(writer, connection);
      return writer.view();
    },
    read(bytes) {
      const record = bytes.toString('latin1');
      return {
        client: clientOfKey(record),
        summary: readSummary(record),
        connections: readConnections(record),
      };
    },
  },
  {
    client: { tenant: 'tenant', clientId: 'café' },
    summary: {
      outcome: 3,
      standing: 2,
      atMs: NOW_MS,
      publishedAtMs: 4,
      breaks: 5,
      messagesIn: 6,
      bytesIn: 7,
      messagesOut: 8,
      bytesOut: 9,
    },
    connections: ENDS.map(([by, reasonCode, reason]) => ({
      by,
      reasonCode,
      reason,
      connectedAtMs: 10,
      atMs: 11,
      user: 'user',
      address: '10.0.0.1',
      port: 12,
    })),
  },
);

golden.format<Summary>(
  'row of a device with its timeline',
  {
    write(summary) {
      const writer = writeRow(new ByteWriter(), deviceKey({ tenant: 'tenant', clientId: 'lamp' }), summary);
      const end = { by: 'server', reasonCode: 0x98, reason: 'a rare reason', atMs: NOW_MS } as const;
      writeConnection(
        writer,
        { ...end, connectedAtMs: 10, user: 'user', address: '10.0.0.1', port: 12 },
        summary,
      );
      return writer.view();
    },
    read: bytes => readRow(bytes.toString('latin1')),
  },
  {
    outcome: 3,
    standing: 2,
    atMs: NOW_MS,
    publishedAtMs: 900_000_000,
    breaks: 5,
    messagesIn: 6,
    bytesIn: 7,
    messagesOut: 8,
    bytesOut: 9,
    timeline: {
      isSingle: false,
      firstSecond: 1,
      connectedAtMs: 10,
      publishes: 13,
      spans: [20, 20, 300, 900_000],
    },
  },
);
