import { Session } from './session.js';

/** The session of an MQTT bridge. The bridge keeps its unacknowledged messages in this thread, so they are bounded in bytes. */
export class BridgeSession extends Session {
  /** One message may always be in flight, because only an acknowledgement makes the session look again. */
  override canWrite(): boolean {
    const mustWait = this.queue.inflightCount > 0 && this.connection.socket.bridge!.isFull?.() === true;
    return !mustWait && super.canWrite();
  }
}
