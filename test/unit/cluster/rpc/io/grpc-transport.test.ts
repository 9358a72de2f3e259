import { describe } from 'vitest';
import { GrpcWorld } from '../../../../support/unit/cluster/rpc/io/grpc-world.js';
import { authority } from '../../../../support/unit/cluster/underlay/io/certificates.js';
import { transportContract } from '../transport-contract.js';

const one = authority('one');
const host = one.issue('host');

transportContract('gRPC in the clear', () => new GrpcWorld());
describe('without an authority', { tags: 'long' }, () => {
  transportContract('gRPC over TLS', () => new GrpcWorld(host));
});
transportContract('gRPC over mutual TLS', () => new GrpcWorld({ ...host, ca: one.ca }));
