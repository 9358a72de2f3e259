import { PUBLISH, SUBSCRIBE, UNSUBSCRIBE } from '../../codec/codec.js';
import { PublishView } from '../../codec/publish-view.js';
import type { Session } from '../session/session.js';

const VIEW = new PublishView();

/** Returns whether a client's packet may make a request to a store. An invalid topic closes the connection. */
export function needsStore(
  session: Session,
  buffer: Buffer,
  start: number,
  bodyStart: number,
  end: number,
): boolean {
  const type = buffer[start]! >> 4;
  if (type !== PUBLISH) return (type === SUBSCRIBE || type === UNSUBSCRIBE) && session.queue.isStored;
  const isNeeded =
    VIEW.read(session.connection.version, buffer, start, bodyStart, end) === null && isStored(session, VIEW);
  VIEW.release();
  return isNeeded;
}

function isStored(session: Session, view: PublishView): boolean {
  if (view.retain === 1 || (view.qos === 2 && session.queue.isStored)) return true;
  const topic = view.qos === 0 ? null : session.topics.of(view);
  if (topic === null) return false;
  if (topic.isSpecial || !session.router.isReady(topic)) return true;
  return topic.receivers.spans !== null || topic.receivers.groups.length > 0;
}
