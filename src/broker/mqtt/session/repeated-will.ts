/**
 * Repeats a retained will that another node has published while its connection was cut off, and still published statuses.
 *
 * That node has dated the will before those statuses, so the topic may hold another client's message that is older than they
 * are. The will must follow that message. It is therefore retained again with the date of the last status, and subscribers get
 * it again if it has replaced something.
 */
import { KIND } from '../message/kind.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import { ReportingPublisher } from '../publish/broker-publisher.js';
import type { Session } from './session.js';

/** Call it when the thread learns that the will of an ended session may have been published. */
export function repeatWill(session: Session): void {
  const { will, sessions, dispatcher } = session;
  if (!will?.retain || sessions.cluster === null) return;
  session.whenDispatched(() => {
    if (will.lastStatusMs === 0) return;
    const publication = toPublication(session);
    checkRetained(session, publication, isRetained => {
      if (isRetained || will.isRepeated) return;
      will.isRepeated = true;
      sessions.willRights.judge(session, will, isAllowed => {
        if (isAllowed)
          dispatcher.statusWrites.retainDelivered(publication, () => deliverIfRetained(session, publication));
      });
    });
  });
}

/** Repeats the will only if its topic has had a status since the outage began, which spares a whole fleet the lookups. */
export function repeatWillAfterOutage(session: Session): void {
  const { will, sessions, tenant } = session;
  if (!will?.retain) return;
  session.whenDispatched(() => {
    if (sessions.statuses.resends?.log.has(tenant.name, will.topic)) repeatWill(session);
  });
}

/** The will gets a new id, because the store and the subscribers may have seen its own. */
function toPublication(session: Session): Publication {
  const { will, stamp, turns, dispatcher } = session;
  const publication = will!.toPublication(turns.clusterMs());
  publication.kind = KIND.WILL;
  publication.deduplicationId = dispatcher.deduplicationIds.next();
  publication.stamp = session.stampAt(stamp!.connectedMs, will!.lastStatusMs);
  session.router.setTopic(publication, session.tenant);
  return publication;
}

function checkRetained(session: Session, will: Publication, done: (isRetained: boolean) => void): void {
  const topic = { tenant: session.tenant.name, name: will.topic!.name };
  session.sessions.statuses.lookups.run([{ topic }], ([{ status }]) =>
    done(status?.client === will.stamp!.client && hashOfPayload(status.publication) === hashOfPayload(will)),
  );
}

/** A client that has returned and published a status keeps the topic, so the will is then not delivered. */
function deliverIfRetained(session: Session, will: Publication): void {
  const { dispatcher, tenant, clientId } = session;
  checkRetained(session, will, isRetained => {
    if (isRetained) new ReportingPublisher(dispatcher, () => undefined, clientId).publish(tenant, will);
  });
}
