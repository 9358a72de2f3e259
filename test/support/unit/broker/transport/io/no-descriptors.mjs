// Opens a listener, loses all descriptors while a client waits, and prints whether its thread rests and then recovers.
import { spawn } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { openSharedPort } from '../../../../../../dist/src/broker/transport/io/shared-port.js';
import { listenTcp } from '../../../../../../dist/src/broker/transport/io/tcp/tcp.js';
import { listenWs } from '../../../../../../dist/src/broker/transport/io/ws/ws.js';
import { ListenerWatch } from '../../../../../../dist/src/program/node/threads/listener-watch.js';

const [transport, implementation, settings] = process.argv.slice(2);
let taken = 0;
const host = '127.0.0.1';
const load = path => import(`../../../../../../dist/src/${path}.js`);

async function openMqttPort() {
  const slots = { take: () => ++taken && 0, release: () => {} };
  const shared = implementation.endsWith('.js') ? undefined : await openSharedPort('test', host, 0);
  const options = { ...JSON.parse(settings), slots, fd: shared?.descriptor() };
  const listener = await (transport === 'tcp' ? listenTcp : listenWs)(options, undefined, implementation);
  const watch = new ListenerWatch({ refused: 0 }, {}, console);
  setInterval(() => watch.sample([listener], { values: [] }, 0), 20);
  return listener;
}

const OTHER_PORTS = {
  http: async () => (await load('admin/api/io/http')).openHttp('test', host, 0, () => {}),
  async gossip() {
    const { StreamServer } = await load('cluster/underlay/io/stream-server');
    return { port: await new StreamServer(undefined, {}).listen(host, 0, false) };
  },
  grpc: async () => (await load('cluster/rpc/io/grpc-server')).GrpcServer.listen({}, { host, port: 0 }),
  async links() {
    const { LinkPort } = await load('cluster/links/io/link-port');
    return LinkPort.listen({ host, port: 0, security: { keys: [] }, realm: 'test' });
  },
};
if (transport === 'other') subscribe('net.server.socket', () => taken++);
const listener = await (transport === 'other' ? OTHER_PORTS[implementation] : openMqttPort)();

// Below its own number, libuv cannot get its spare descriptor back. A process without descriptors cannot start another.
const shell = spawn('bash', { stdio: ['pipe', 'pipe', 'ignore'] });
const limit = count => `prlimit --pid ${process.pid} --nofile=${count}:`;
const dial = `(exec 3<>/dev/tcp/127.0.0.1/${listener.port})`;
async function run(command) {
  shell.stdin.write(`${command}; echo\n`);
  await once(shell.stdout, 'data');
}

await run(`${limit(3)}; ${dial}; ${dial}`);
const turns = () => performance.nodeTiming.uvMetricsInfo.loopCount;
let isResting = false;
for (let tries = 0; tries < 50 && !isResting; tries++) {
  const before = turns();
  await sleep(100);
  isResting = turns() - before < 50;
}
await run(limit(256));
for (taken = 0; taken === 0; await sleep(50)) await run(dial);
console.log(isResting ? 'rests' : 'spins');
process.exit();
