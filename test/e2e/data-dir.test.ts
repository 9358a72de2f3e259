/** How a broker starts on a data directory that lacks a part or belongs to another release. */
import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { connect, unique } from '../support/e2e/client/client.js';

describe('a data directory', () => {
  const broker = useBroker({ set: { 'threads.mqtt': 1 }, logsErrors: true });
  const part = (name: string) => join(broker.dataDir, 'data', name);

  /** Stores a session with one queued message, and a retained message. */
  async function store(): Promise<string> {
    const clientId = unique('c');
    const client = await connect(broker, { version: 5, clientId, clean: false, expiry: 600 });
    await client.subscribe(`${clientId}/#`, { qos: 1 });
    await client.disconnect();
    const publisher = await connect(broker, { version: 5 });
    await publisher.publish(`${clientId}/a`, 'waits', { qos: 1, retain: true });
    await publisher.disconnect();
    return clientId;
  }

  async function expectServed(clientId: string): Promise<void> {
    const client = await connect(broker, { version: 5, clientId, clean: false, expiry: 600 });
    expect(client.connack.sessionPresent).toBe(true);
    await client.receive({ payload: 'waits', retain: false });
    await client.subscribe(`${clientId}/+`, { qos: 1 });
    await client.receive({ payload: 'waits', retain: true });
    await client.disconnect();
  }

  it('without the ranges: refuses in one line, and serves when they are put back', async () => {
    const clientId = await store();
    await broker.stop();
    renameSync(part('ranges'), part('put-away'));
    await expect(broker.launch()).rejects.toThrow(
      /SHOAL_STORAGE_CORRUPT: \S+ranges is missing.* Remedy: .*\n.*exit code 1/,
    );
    renameSync(part('put-away'), part('ranges'));
    await broker.launch();
    await expectServed(clientId);
  });

  it('of an older release without its store: refuses in one line, and changes nothing', async () => {
    await broker.stop();
    renameSync(part('ranges'), part('put-away'));
    rmSync(part('ranges-made'));
    mkdirSync(part('match-0'));
    await expect(broker.launch()).rejects.toThrow(
      /SHOAL_STORAGE_CORRUPT: \S+apply-0 is missing, .*match-0.* Remedy: .*\n.*exit code 1/,
    );
    rmSync(part('match-0'), { recursive: true });
    renameSync(part('put-away'), part('ranges'));
    await broker.launch();
  });

  it('with the ranges alone: all that was stored is there', async () => {
    const clientId = await store();
    await broker.stop();
    for (const name of ['time', 'reserve', 'version', 'ranges-made']) rmSync(part(name));
    await broker.launch();
    await expectServed(clientId);
  });

  it('of a newer release: refuses in one line, and changes nothing', async () => {
    const clientId = await store();
    await broker.stop();
    const version = readFileSync(part('version'), 'utf8');
    writeFileSync(part('version'), `${Number(version) + 1}\n`);
    const refusal = `SHOAL_STORAGE_VERSION: \\S+ has version ${Number(version) + 1}, but this release supports only up to ${Number(version)}\\. Remedy: .*\\n.*exit code 1`;
    await expect(broker.launch()).rejects.toThrow(new RegExp(refusal));
    expect(readFileSync(part('version'), 'utf8')).toBe(`${Number(version) + 1}\n`);
    writeFileSync(part('version'), version);
    await broker.launch();
    await expectServed(clientId);
  });
});
