require "sidekiq"

class Double
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.set("result:#{number}", 2 * number) }
  end
end

unless Sidekiq.server?
  Sidekiq.logger.level = Logger::ERROR
  $stdout.sync = true
  $stdin.each_line do |line|
    Double.perform_async(line.to_i)
    sleep 0.05 until (result = Sidekiq.redis { |redis| redis.get("result:#{line.to_i}") })
    puts result
  rescue Redis::BaseConnectionError => error
    warn "sidekiq_app.rb repeats a call after #{error.inspect}"
    sleep 0.1
    retry
  end
end
