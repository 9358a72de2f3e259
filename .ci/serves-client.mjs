/**
 * Starts an installed broker, and fails unless a persistent session of MQTT.js gets a message from it.
 *
 *     node .ci/serves-client.mjs COMMAND DATA_DIRECTORY
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import mqtt from 'mqtt';

const [command, dataDir] = process.argv.slice(2);
const ports = ['listeners.tcp', 'listeners.ws', 'metrics', 'admin'].map(name => `${name}.port=0`);
const settings = [...ports, `node.dataDir=${dataDir}`].flatMap(entry => ['--set', entry]);
const broker = spawn(command, ['start', ...settings], {
  stdio: ['ignore', 'pipe', 'inherit'],
  timeout: 120_000,
});
process.on('exit', () => broker.kill());

async function address() {
  for await (const line of createInterface(broker.stdout))
    if (line.startsWith('tcp ')) return line.split(/ +/)[1];
  throw new Error('The broker has ended before it listened.');
}

const client = await mqtt.connectAsync(`mqtt://${await address()}`, {
  clientId: 'release',
  clean: false,
  reconnectPeriod: 0,
});
await client.subscribeAsync('release', { qos: 1 });
const [[, payload]] = await Promise.all([
  once(client, 'message'),
  client.publishAsync('release', 'it works', { qos: 1 }),
]);
assert.equal(String(payload), 'it works');
await client.endAsync();
broker.kill();
assert.deepEqual(await once(broker, 'exit'), [0, null]);
console.log('The installed broker has served a client.');
