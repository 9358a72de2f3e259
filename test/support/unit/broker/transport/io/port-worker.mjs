// One thread that accepts on a shared port, for shared-port.test.ts: tells each client which thread it got.
import { parentPort, workerData } from 'node:worker_threads';
import { listenTcp } from '../../../../../../dist/src/broker/transport/io/tcp/tcp.js';
import { ReceiveMemory } from '../../../../../../dist/src/broker/transport/receive-memory.js';

const { fd, name, options, implementation } = workerData;
const slots = { take: () => 1, release: () => {} };
const listener = await listenTcp(
  { ...options, slots, fd },
  peer => {
    peer.write(Buffer.from(name));
    return {
      memory: new ReceiveMemory(),
      onData: (bytes, start, end) => peer.write(bytes.subarray(start, end)),
      onGathering: () => {},
      onDrain: () => {},
      onClose: () => {},
    };
  },
  implementation,
);
parentPort.postMessage({ port: listener.port });
parentPort.once('message', async message => {
  if (message === 'die') process.exit(1);
  await listener.destroy();
});
