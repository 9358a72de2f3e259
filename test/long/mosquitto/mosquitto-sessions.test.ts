/** Leaves exchanges unfinished in a real mosquitto, imports its database, and finishes them with ShoalMQ. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { freePort } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { offline, resume as resumeSession } from '../../support/e2e/protocol/sessions.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

describe.skipIf(lacksProgram('mosquitto'))('sessions after an import from mosquitto', () => {
  let directory: string;
  const running: RunningCommand[] = [];
  const run = (file: string, ...args: string[]) => {
    running.push(new RunningCommand(file, args, directory));
    return running.at(-1)!;
  };
  afterEach(async () => {
    cutAllClients();
    for (const command of running.splice(0)) await command.kill();
    rmSync(directory, { recursive: true });
  });

  async function startMosquitto(...lines: string[]) {
    const conf = [`user ${userInfo().username}`, 'allow_anonymous true', ...lines];
    const file = `${running.length}.conf`;
    writeFileSync(join(directory, file), `${conf.join('\n')}\n`);
    const mosquitto = run(process.env.SHOALMQ_MOSQUITTO ?? findProgram('mosquitto')!, '-c', file);
    await mosquitto.waitFor(/version \S+ running/, 'stderr');
    return { mosquitto, file };
  }

  it('finish each QoS 2 exchange once, and continue the bridge without its session', async () => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-import-'));
    const [port, remotePort] = [await freePort(), await freePort()];
    const remote = await startMosquitto(`listener ${remotePort} 127.0.0.1`);
    const bridge = ['connection up', `address 127.0.0.1:${remotePort}`, 'topic # out 1'];
    const { mosquitto, file } = await startMosquitto(
      `listener ${port} 127.0.0.1`,
      'persistence true',
      ...bridge,
    );
    await remote.mosquitto.waitFor(/New bridge connected/, 'stderr');
    const target = { host: '127.0.0.1', ports: { tcp: port } };
    const resume = (clientId: string) =>
      connect(target, { clientId, version: 5, clean: false, expiry: 1000 });

    let [reader, writer] = [await resume('reader'), await resume('writer')];
    await reader.subscribe('a/#', { qos: 2, id: 300 });
    for (const text of ['done', 'received', 'sent']) await writer.publish('a/b', text, { qos: 2 });
    await reader.receive();
    const received = (await reader.expect('publish')).messageId!;
    const sent = (await reader.expect('publish')).messageId!;
    reader.send({ cmd: 'pubrec', messageId: received });
    await reader.expect('pubrel');
    await reader.disconnect();
    await writer.publish('a/b', 'waiting', { qos: 2 });
    const held = { qos: 2, retain: true, messageId: 77 } as const;
    writer.post('a/held', 'unreleased', held);
    await writer.expect('pubrec');
    await writer.disconnect();
    mosquitto.child.kill('SIGTERM');
    await mosquitto.outcome();

    // The second import must replace the sessions of the first, not add to their queues.
    for (let round = 0; round < 2; round++) {
      const { code, stdout } = await run(process.execPath, COMMAND, 'import', file, '--force').outcome();
      expect(stdout).toContain('1 retained messages and 2 sessions');
      expect(stdout).toMatch(/the session local\..*\.up is left out/);
      expect(code, stdout).toBe(0);
    }
    await run(
      process.execPath,
      COMMAND,
      'start',
      '--config',
      'shoalmq.yaml',
      '--set',
      'metrics.port=0',
    ).waitFor(/^tcp /m);

    [reader, writer] = [await resume('reader'), await resume('writer')];
    writer.post('a/held', 'unreleased', { ...held, dup: true });
    await writer.release(1);
    await writer.publish('a/b', 'new', { qos: 2 });
    await reader.expect('pubrel', { messageId: received });
    reader.send({ cmd: 'pubcomp', messageId: received });
    const again = await reader.receive({
      messageId: sent,
      dup: true,
      properties: { subscriptionIdentifier: 300 },
    });
    expect([String(again.payload), ...(await reader.receiveTexts(3))]).toEqual([
      'sent',
      'waiting',
      'unreleased',
      'new',
    ]);
    await reader.expectNoMore();
    const far = await connect({ host: '127.0.0.1', ports: { tcp: remotePort } });
    await far.subscribe('bridged', { qos: 1 });
    await writer.publish('bridged', 'imported', { qos: 1 });
    await far.receive({ payload: 'imported' });
    await writer.subscribe('a/held');
    expect(await writer.receiveTexts(1)).toEqual(['unreleased']);
  });

  it('keep their messages at QoS 0, and queue more, with queue_qos0_messages', async () => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-import-'));
    const port = await freePort();
    const lines = [`listener ${port} 127.0.0.1`, 'persistence true', 'queue_qos0_messages true'];
    const { mosquitto, file } = await startMosquitto(...lines);
    const target = { host: '127.0.0.1', ports: { tcp: port } };
    const publish = async (text: string) => {
      const writer = await connect(target);
      writer.post('t', `${text} 0`);
      await writer.publish('t', `${text} 1`, { qos: 1 });
    };
    await offline(target, 'reader', 't', 5, 0);
    await publish('before');
    mosquitto.child.kill('SIGTERM');
    await mosquitto.outcome();
    expect((await run(process.execPath, COMMAND, 'import', file).outcome()).code).toBe(0);
    const start = ['start', '--config', 'shoalmq.yaml', '--set', 'metrics.port=0'];
    await run(process.execPath, COMMAND, ...start).waitFor(/^tcp /m);
    await publish('after');
    const reader = await resumeSession(target, 'reader');
    expect(await reader.receiveTexts(4)).toEqual(['before 0', 'before 1', 'after 0', 'after 1']);
  });
});
