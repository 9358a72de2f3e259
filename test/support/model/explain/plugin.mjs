/** Admits every client as the `tenant/user` that it names. */
export const hooks = {
  authenticator: {
    authenticate({ userName }) {
      const [tenant, user] = userName.split('/');
      return { kind: 'accept', tenant, user };
    },
    continue: () => ({ kind: 'refuse', reasonCode: 0x87, reason: 'no exchange' }),
  },
};
