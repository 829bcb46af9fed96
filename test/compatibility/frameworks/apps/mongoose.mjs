// A step returns documents of Mongoose. `hydrate` makes them as a query does, without a server.
import assert from 'node:assert/strict';
import mongoose from 'mongoose';
import { createTestCluster } from 'quorate-cluster/testing';

const schema = new mongoose.Schema({
  nickname: String,
  address: { city: String },
  office: { geo: { latitude: Number } },
});
schema.virtual('label').get(() => 'computed');
const User = mongoose.model('User', schema);
const _id = '507f1f77bcf86cd799439011';
const load = () => [User.hydrate({ _id }), new User({ _id, address: { city: 'Oslo' } })];
const describe = (user) =>
  `${user.id} ${user.nickname} ${user.address?.city} ${user.office?.geo?.latitude}`;

const cluster = await createTestCluster({
  handlers: {
    fields: async (_, { step }) => (await step('load', load)).map(describe),
    virtual: async (_, { step }) => (await step('load', load))[0].label,
  },
});
assert.deepEqual(await cluster.client.run('fields', null), load().map(describe));
await assert.rejects(cluster.client.run('virtual', null), { code: 'invalidStep' });
await cluster.close();
console.log('ok');
