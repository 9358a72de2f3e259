import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const TICKET_SECRETS = threadMessage<readonly Uint8Array[]>('ticket-secrets');

export const ticketsInThread: ThreadFeature = ({ main, ticketSecrets }) => {
  main.on(TICKET_SECRETS, secrets => {
    ticketSecrets.all = secrets;
  });
};
