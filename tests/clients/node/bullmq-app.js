// The BullMQ application of test_failover.py. It doubles each number on its input by a job.
import readline from 'node:readline'
import { Queue, QueueEvents, Worker } from 'bullmq'

const connection = { url: process.env.REDIS_URL }
const queue = new Queue('double', { connection })
const events = new QueueEvents('double', { connection, lastEventId: '0' })
const worker = new Worker('double', async job => 2 * job.data.number, { connection })
for (const part of [queue, events, worker]) part.on('error', console.error)
for await (const line of readline.createInterface({ input: process.stdin })) {
  const job = await queue.add('double', { number: Number(line) })
  console.log(String(await job.waitUntilFinished(events)))
}
