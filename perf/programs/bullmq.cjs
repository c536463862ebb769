// Prints the seconds that BullMQ takes to work through so many jobs, or to drain them.
// usage: node bullmq.cjs PORT QUEUE work|fill|drain JOBS
const { Queue, Worker } = require('bullmq');

const [port, name, task, count] = process.argv.slice(2);
const options = { connection: { host: '127.0.0.1', port: Number(port) } };
const jobs = Array.from({ length: Number(count) }, (_, user) => ({ name: 'welcome', data: { user } }));
const queue = new Queue(name, options);

const tasks = {
  async work() {
    const worker = new Worker(name, async () => 'sent', { ...options, concurrency: 10 });
    let left = jobs.length;
    const finished = new Promise((resolve) => worker.on('completed', () => --left || resolve()));
    for (const job of jobs) await queue.add(job.name, job.data, { removeOnComplete: 100 });
    await finished;
  },
  async fill() {
    while (jobs.length > 0) await queue.addBulk(jobs.splice(0, 1000));
  },
  drain: () => queue.drain(),
};

queue.waitUntilReady().then(async () => {
  const start = performance.now();
  await tasks[task]();
  console.log((performance.now() - start) / 1000);
  process.exit();
});
