import { call, STORE_UNAVAILABLE } from '../../../broker/mqtt/operator/calls.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ByteReader } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { readPageCount, writeLookup } from '../../../common/contract/retain.js';
import type { Certificate, Certificates } from '../../../common/sparkplug/edge-nodes.js';
import { CERTIFICATES } from '../../../common/sparkplug/topics.js';
import { checkTopicName, PROTOCOL_TOPIC_LIMITS } from '../../../common/topic/topic.js';

/** Reading ends beyond this size, once it has the two certificates that one message may need. */
const BYTES_MAX = 4 * 1024 * 1024;

/** Resolves with undefined without `features.sparkplugAware`, because any client could then write certificates. */
export async function readCertificates(
  shard: Shard,
  tenant: string,
  birthTopics: readonly string[],
): Promise<Certificates | undefined> {
  if (!shard.tenants.policyOf(tenant).features.sparkplugAware) return undefined;
  const certificates = new Map<string, Certificate | null>();
  let bytes = 0;
  for (const topic of birthTopics) {
    if (bytes > BYTES_MAX && certificates.size >= 2) break;
    const certificate = await lookUp(shard, tenant, CERTIFICATES + topic);
    if (certificate === undefined)
      throw new Error(`a certificate cannot be read: ${STORE_UNAVAILABLE.message}`);
    certificates.set(topic, certificate);
    bytes += certificate?.payload.length ?? 0;
  }
  return certificates;
}

async function lookUp(shard: Shard, tenant: string, topic: string): Promise<Certificate | null | undefined> {
  if (checkTopicName(topic, PROTOCOL_TOPIC_LIMITS).kind === 'invalid') return null;
  const nowMs = shard.turns.clusterMs();
  const request = { tenant, nowMs, messagesMax: 1, bytesMax: BYTES_MAX, cursor: Buffer.alloc(0) };
  const store = shard.router.retainStoreOf(tenant);
  return call(shard, store, OP.RETAIN_LOOKUP, frame => writeLookup(frame, request, [topic]), readCertificate);
}

function readCertificate(body: ByteReader): Certificate | null {
  body.skip(5); // The reply has one filter, whose status is that of the whole reply.
  if (readPageCount(body) === 0) return null;
  const { payload, publishedAtMs } = readMessage(body, new Message());
  return { payload: new Uint8Array(payload), publishedAtMs };
}
