/** The work of an mqtt thread for the delayed messages that are due (contract/delayed.ts). */

import { ByteReader } from '../../../common/base/bytes.js';
import { DELAYED_PUBLISHED } from '../../../common/base/metrics.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { type DelayedMessage, readDelayed } from '../../../common/contract/delayed.js';
import { encodeOrigin } from '../../../common/contract/origin.js';
import { KIND } from '../message/kind.js';
import { Publication } from '../message/publication.js';
import { ReportingPublisher } from '../publish/broker-publisher.js';
import { RetainStep } from '../publish/retain-step.js';
import type { Decision } from './async-acl.js';
import type { DueParts } from './will-rights.js';

/** Handles INBOX_DELAYED_DUE. The messages are judged together, as stored wills are, and then published in order. */
export function publishDue(parts: DueParts, peer: number, callId: number, reader: ByteReader): void {
  const { router, willRights } = parts;
  const { caller } = router;
  const incarnation = caller.incarnationOf(peer);
  const reply = (status: Status) => caller.reply(peer, incarnation, callId, status);
  const tenant = reader.text();
  const all: DelayedMessage[] = [];
  const copy = new ByteReader(duplicate(reader.raw(reader.remaining)));
  while (copy.remaining > 0) all.push(readDelayed(copy.blob()));
  const decisions: Decision[] = [];
  let open = all.length;
  all.forEach(({ message: { topic, qos, retain }, origin }, at) => {
    willRights.judgeStored(tenant, origin, { topic: (topic as Buffer).toString(), qos, retain }, decision => {
      decisions[at] = decision;
      if (--open > 0) return;
      if (decisions.includes(null)) reply(STATUS.UNAVAILABLE);
      else publishJudged(parts, tenant, all, decisions, reply);
    });
  });
}

function publishJudged(
  { router, dispatcher, tenants, willRights, hooks: { monitor } }: DueParts,
  tenant: string,
  all: readonly DelayedMessage[],
  decisions: readonly Decision[],
  reply: (status: Status) => void,
): void {
  let status: Status = STATUS.OK;
  let open = 1;
  const settle = () => {
    if (--open === 0) reply(status);
  };
  const publisher = new ReportingPublisher(dispatcher, publication => {
    if (publication.mustBeRepeated || publication.failure?.isTemporary) status = STATUS.UNAVAILABLE;
    else router.counters.values[DELAYED_PUBLISHED]! += 1;
    settle();
  });
  tenants.accountOf(tenant); // The messages are subject to the quotas of stored data.
  const allowed: Publication[] = [];
  for (const [at, { message, deduplicationId, origin }] of all.entries()) {
    const publication = Publication.of(message);
    if (!decisions[at]) {
      willRights.countDropped(tenant, origin?.clientId, publication.topicBytes, 'delayed message');
      continue;
    }
    publication.kind = KIND.DUE;
    publication.deduplicationId = deduplicationId;
    publication.publishedAtMs = dispatcher.clusterMs();
    if (dispatcher.needsOrigins && origin !== undefined) publication.origin = encodeOrigin(origin);
    monitor?.published(tenant, origin?.clientId, publication, 'delayed');
    router.setTopic(publication, router.tenant(tenant));
    allowed.push(publication);
  }
  open += allowed.length;
  new RetainStep(allowed, publisher).submit();
  settle();
}
