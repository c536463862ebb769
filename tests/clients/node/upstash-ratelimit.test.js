// Upstash's rate limiters as they are. Their scripts begin with the flag allow-key-locking.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { Ratelimit } from '@upstash/ratelimit'
import { Redis } from '@upstash/redis'
import { serve } from './server.js'

const token = 'a-token'
// Windows are counted from 1970, so none of this length ends during a test.
const WINDOW = '36500 d'
const LIMIT = 3
const LIMITERS = {
  fixedWindow: Ratelimit.fixedWindow(LIMIT, WINDOW),
  slidingWindow: Ratelimit.slidingWindow(LIMIT, WINDOW),
  tokenBucket: Ratelimit.tokenBucket(LIMIT, WINDOW, LIMIT),
  cachedFixedWindow: Ratelimit.cachedFixedWindow(LIMIT, WINDOW)
}

for (const lanes of [1, 2, 4]) {
  describe(`with ${lanes} lanes`, () => {
    let server, redis
    before(async () => {
      server = await serve({ lanes, requirepass: token })
      redis = new Redis({ url: server.url, token, enableTelemetry: false })
    })
    after(() => server.stop())

    // A new instance has an empty local cache, so the server decides. Without a timeout, no request passes by default.
    const limiter = (name, options) => new Ratelimit({ redis, limiter: LIMITERS[name], prefix: name, timeout: 0, ...options })

    for (const name of Object.keys(LIMITERS)) {
      test(`${name} admits as many requests as its limit`, async () => {
        const results = await Promise.all(Array.from({ length: 10 }, () => limiter(name).limit('ada')))
        assert.equal(results.filter(result => result.success).length, LIMIT)
        assert.equal((await limiter(name).getRemaining('ada')).remaining, 0)
        assert.equal((await limiter(name).limit('bob')).remaining, LIMIT - 1)
        await limiter(name).resetUsedTokens('ada')
        assert.equal((await limiter(name).limit('ada')).remaining, LIMIT - 1)
      })
    }

    test('a dynamic limit replaces the configured one', async () => {
      const dynamic = limiter('slidingWindow', { prefix: 'dynamic', dynamicLimits: true })
      await dynamic.setDynamicLimit({ limit: 1 })
      assert.deepEqual([(await dynamic.limit('ada')).success, (await dynamic.limit('ada')).success], [true, false])
    })

    test('analytics count the requests', async () => {
      const { pending } = await limiter('fixedWindow', { prefix: 'counted', analytics: true }).limit('ada')
      await pending
      const [key] = await redis.keys('counted:events:*')
      assert.deepEqual(await redis.zrange(key, 0, -1, { withScores: true }), [{ identifier: 'ada', success: true }, 1])
    })
  })
}
