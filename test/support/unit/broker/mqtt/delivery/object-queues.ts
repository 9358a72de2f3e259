import type { TestClient } from '../test-client.js';

/** Makes a clean session queue each message as an object, as it does when many others get the same message. */
export function queueAsObjects(client: TestClient): void {
  client.socket.handler.session.queue.gainsFromPackets = () => false;
}
