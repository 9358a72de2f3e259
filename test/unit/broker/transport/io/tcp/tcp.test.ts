import { listenTcpHandle } from '../../../../../../src/broker/transport/io/tcp/tcp-handle.js';
import { listenTcpNet } from '../../../../../../src/broker/transport/io/tcp/tcp-net.js';
import { transportContract } from '../../transport.contract.js';
import { connectBytes } from '../byte-client.js';
import { tcpOptions } from '../options.js';

for (const [name, listen] of [
  ['tcp-handle', listenTcpHandle],
  ['tcp-net', listenTcpNet],
] as const) {
  transportContract(name, {
    transport: 'tcp',
    halfClose: true,
    sharesDescriptor: true,
    resetCode: 'ECONNRESET',
    heldBytesMax: Number.POSITIVE_INFINITY,
    listen: (settings, accept) => listen(tcpOptions(settings), accept),
    connect: port => connectBytes({ port }),
  });
}
