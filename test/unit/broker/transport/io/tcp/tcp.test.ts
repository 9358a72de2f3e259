import { listenTcpHandle } from '../../../../../../src/broker/transport/io/tcp/tcp-handle.js';
import { listenTcpNet } from '../../../../../../src/broker/transport/io/tcp/tcp-net.js';
import { connectBytes } from '../../../../../support/unit/broker/transport/io/byte-client.js';
import { tcpOptions } from '../../../../../support/unit/broker/transport/io/options.js';
import { transportContract } from '../../transport.contract.js';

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
