package shop;

import com.ecwid.consul.v1.*;
import org.apache.http.client.config.RequestConfig;
import org.apache.http.impl.NoConnectionReuseStrategy;
import org.apache.http.impl.client.HttpClients;
import org.springframework.cloud.consul.*;
import org.springframework.context.annotation.*;

@Configuration
class ConsulTimeouts {
    @Bean
    @Primary
    ConsulClient clientWithTimeouts(ConsulProperties properties) {
        var timeouts = RequestConfig.custom().setConnectTimeout(3000).setSocketTimeout(5000).build();
        var http = HttpClients.custom().setDefaultRequestConfig(timeouts).setMaxConnPerRoute(20)
            .setConnectionReuseStrategy(NoConnectionReuseStrategy.INSTANCE).build();
        return ConsulAutoConfiguration.createConsulClient(
            properties, () -> ConsulRawClient.Builder.builder().setHttpClient(http));
    }
}
